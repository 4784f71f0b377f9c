-- The names that scripts have in Redis and lack here. docs/applications/scripts.md lists them.
--
-- They behave like any undefined name, so that a script can test for one and do without it. A script that looks one up
-- and then fails on an undefined name is aborted, with an error that names what is missing.
local host = ...

local NAMES = [[
  _G bit cmsgpack collectgarbage coroutine gcinfo load loadstring os struct
  redis.acl_check_cmd redis.breakpoint redis.debug redis.set_repl redis.setresp
  cjson.decode_invalid_numbers cjson.decode_max_depth cjson.encode_invalid_numbers cjson.encode_keep_buffer
  cjson.encode_max_depth cjson.encode_number_precision cjson.encode_sparse_array cjson.new
  string.dump string.gfind table.foreach table.foreachi table.setn
]]
-- A longer error is the script's own, and searching it could take long.
local ERROR_BYTES_MAX = 512

local is_missing = {}
for name in string.gmatch(NAMES, "%S+") do is_missing[name] = true end

-- The set of those that the current call has looked up, or nil.
local wanted

local missing = {}

function missing.reset() wanted = nil end

function missing.on_lookup(prefix, name)
  if type(name) == "string" and is_missing[prefix .. name] then
    wanted = wanted or {}
    wanted[prefix .. name] = true
  end
end

function missing.on_error(problem)
  if not wanted or type(problem) ~= "string" or #problem > ERROR_BYTES_MAX then return end
  local global = string.match(problem, "nonexistent global variable '(.*)'")
  if wanted[global] then host.refuse_names(global, problem) end

  -- The error has the name of the variable that was called, which may be the script's own.
  if string.find(problem, "attempt to call .*a nil value") then
    local names = {}
    for name in pairs(wanted) do names[#names + 1] = name end
    table.sort(names)
    host.refuse_names(table.concat(names, ", "), problem)
  end
end

return missing
