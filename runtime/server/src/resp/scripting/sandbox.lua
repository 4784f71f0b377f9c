-- The environment of scripts. Returns their globals, and the function that calls one.
--
-- Scripts cannot reach the table of globals, and each library is a userdata, so no script can leave state for the next.
-- The instruction hook cannot interrupt C code, so each library function whose time is not bounded by the memory limit
-- is guarded or replaced here.
local host, cjson, missing = ...

local ITEMS_MAX = 2 ^ 21
local LONG_LIST = 2 ^ 12
local REPEAT_MAX = 2 ^ 25
local sub, format, concat = string.sub, string.format, table.concat

local function copy(from, names)
  local to = {}
  for name in string.gmatch(names, "%S+") do to[name] = from[name] end
  return to
end

local function read_only() error("Attempt to modify a readonly table", 2) end

local libraries = {}

local function frozen(library, prefix)
  setmetatable(library, { __index = function(_, name) missing.on_lookup(prefix, name) end })
  local proxy = newproxy(true)
  local meta = getmetatable(proxy)
  meta.__index, meta.__newindex, meta.__metatable = library, read_only, false
  libraries[proxy] = true
  return proxy
end

local function to_text(value)
  if type(value) == "string" then return value end
  if type(value) == "number" then return tostring(value) end
  error("bad argument (string expected, got " .. type(value) .. ")", 3)
end

local function to_integer(value, default)
  local number = tonumber(value == nil and default or value)
  if not (number and number > -2 ^ 31 and number < 2 ^ 31) then error("bad argument (32-bit integer expected)", 3) end
  return number < 0 and math.ceil(number) or math.floor(number)
end

-- The length of a sparse table can be far above the number of its items.
local function length(list)
  if type(list) ~= "table" then error("bad argument (table expected, got " .. type(list) .. ")", 3) end
  if #list > ITEMS_MAX then error("table too long", 3) end
  return #list
end

-- Errors

-- The host raises a userdata, and only to abort the script. A script can raise those that it can reach.
local function is_host_error(value) return type(value) == "userdata" and value ~= host.null and not libraries[value] end

local function unless_aborted(is_ok, ...)
  if not is_ok and (is_host_error((...)) or ... == "not enough memory") then host.abort() end
  return is_ok, ...
end

local function with_error_text(is_ok, ...)
  if not is_ok and type((...)) == "table" and type(rawget((...), "err")) == "string" then return false, (...).err end
  return is_ok, ...
end

local globals = copy(_G, [[
  assert error getmetatable ipairs next pairs rawequal rawget rawset select setmetatable tonumber tostring type _VERSION
]])

function globals.pcall(...) return with_error_text(unless_aborted(pcall(...))) end

-- The handler runs after the stack has unwound. During an error of the hook, it would run without the hook.
function globals.xpcall(body, handler)
  local function finish(is_ok, ...)
    if is_ok then return true, ... end
    return false, (select(2, unless_aborted(pcall(handler, (...)))))
  end
  return finish(unless_aborted(pcall(body)))
end

-- Tables

-- Lua's own computation of the count overflows for a wide range.
function globals.unpack(list, first, last)
  first, last = to_integer(first, 1), to_integer(last, length(list))
  if last - first >= ITEMS_MAX then error("too many results to unpack", 2) end
  return unpack(list, first, last)
end

local tables = copy(table, "getn maxn")

-- Formatting millions of numbers takes too long to wait for the hook.
function tables.concat(list, ...)
  if type(list) == "table" and #list > LONG_LIST then host.check_time() end
  return concat(list, ...)
end

function tables.insert(list, ...)
  local count = length(list)
  if select("#", ...) == 2 and math.abs(to_integer((...))) > count + ITEMS_MAX then error("position out of bounds", 2) end
  return table.insert(list, ...)
end

function tables.remove(list, position) return table.remove(list, to_integer(position, length(list))) end

-- A comparison in Lua lets the hook run.
function tables.sort(list, is_less)
  length(list)
  table.sort(list, is_less and function(a, b) return (is_less(a, b)) end or function(a, b) return a < b end)
end

-- Strings

local strings = copy(string, "byte char format len lower reverse sub upper")

function strings.rep(text, count)
  count = to_integer(count)
  return string.rep(text, text == "" and 0 or math.min(count, REPEAT_MAX))
end

local function checked(first, ...)
  if first == false then error((...), 0) end
  return first, ...
end

local function search(text, pattern, from, syntax) return checked(host.search(text, pattern, from, syntax)) end

local function offset(text, start)
  start = to_integer(start, 1)
  return math.min(math.max(start < 0 and #text + start or start - 1, 0), #text)
end

local function captures(text, first, last, ...)
  if not first then return nil end
  if select("#", ...) == 0 then return sub(text, first, last) end
  return ...
end

function strings.find(text, pattern, start, is_plain)
  text, pattern = to_text(text), to_text(pattern)
  local is_literal = is_plain or not string.find(pattern, "[%^%$%*%+%?%.%(%[%%%-]")
  return search(text, pattern, offset(text, start), is_literal and "plain" or "anchors")
end

function strings.match(text, pattern, start)
  text = to_text(text)
  return captures(text, search(text, to_text(pattern), offset(text, start), "anchors"))
end

function strings.gmatch(text, pattern)
  text, pattern = to_text(text), to_text(pattern)
  local from = 0
  local function advance(first, last, ...)
    if not first then return end
    from = math.max(last, first)
    return captures(text, first, last, ...)
  end
  return function() return advance(search(text, pattern, from, "no anchors")) end
end

local function replacement(how, whole, ...)
  local value
  if type(how) == "table" then
    value = how[(...)]
  elseif type(how) == "function" then
    value = how(...)
  else
    local found = { ... }
    value = string.gsub(to_text(how), "%%(.)", function(name)
      if name == "0" then return whole end
      return not tonumber(name) and name or found[tonumber(name)] or error("invalid capture index", 0)
    end)
  end
  return to_text(value or whole)
end

function strings.gsub(text, pattern, how, count_max)
  text, pattern = to_text(text), to_text(pattern)
  count_max = to_integer(count_max, #text + 1)
  local parts, copied, from, count = {}, 0, 0, 0
  local function replace(first, last, ...)
    if not first then return false end
    parts[#parts + 1] = sub(text, copied + 1, first - 1)
    parts[#parts + 1] = replacement(how, sub(text, first, last), captures(text, first, last, ...))
    copied, from, count = last, math.max(last, first), count + 1
    return sub(pattern, 1, 1) ~= "^"
  end
  while count < count_max and replace(search(text, pattern, from, "anchors")) do end
  return concat(parts) .. sub(text, copied + 1), count
end

local string_meta = getmetatable("")
string_meta.__index, string_meta.__metatable = strings, false

-- Numbers

-- Lua's own generator is that of the C library, which all threads share. The host has one for each call.
local numbers = {}
for name, value in pairs(math) do numbers[name] = value end
local random = host.random

function numbers.random(...)
  return random(...) or error("bad argument to 'random' (number expected, or interval is empty)", 2)
end

function numbers.randomseed(seed)
  if not host.seed(seed) then error("bad argument #1 to 'randomseed' (number expected)", 2) end
end

-- Redis

local redis = {
  REDIS_VERSION = "7.4.0", REDIS_VERSION_NUM = 0x070400,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_REPLICA = 2, REPL_SLAVE = 2, REPL_ALL = 3,
}

function redis.pcall(...)
  local count, arguments = select("#", ...), { ... }
  if count == 0 then return { err = "ERR Please specify at least one argument for this redis lib call" } end
  -- The host would run out of handles for the arguments before it could count them.
  if count > host.arguments_max then host.refuse_command() end
  for at = 1, count do
    local kind = type(arguments[at])
    if kind == "number" then
      arguments[at] = format("%.17g", arguments[at])
    elseif kind ~= "string" then
      return { err = "ERR Lua redis lib command arguments must be strings or integers" }
    end
  end
  return host.call(unpack(arguments, 1, count))
end

function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == "table" and reply.err then error(reply) end
  return reply
end

function redis.error_reply(text)
  text = string.gsub(to_text(text), "^%-", "")
  return { err = string.find(text, " ", 1, true) and text or "ERR " .. text }
end

function redis.status_reply(text) return { ok = to_text(text) } end

function redis.sha1hex(text) return host.sha1hex(to_text(text)) end

-- Only effects are ever replicated.
function redis.replicate_commands() return true end

-- The node's log holds no keys or values, so no level is enabled for scripts.
function redis.log() end

globals.redis, globals.cjson = frozen(redis, "redis."), frozen(cjson, "cjson.")
globals.string, globals.table, globals.math = frozen(strings, "string."), frozen(tables, "table."), frozen(numbers, "math.")

local environment = setmetatable({}, {
  __newindex = read_only,
  __index = function(_, name)
    local value = globals[name]
    if value then return value end
    missing.on_lookup("", name)
    error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
})

return environment, function(script, keys, arguments)
  globals.KEYS, globals.ARGV = keys, arguments
  missing.reset()
  local is_ok, result = unless_aborted(pcall(script))
  globals.KEYS, globals.ARGV = nil, nil
  if not is_ok then missing.on_error(result) end
  return is_ok, result
end
