# shellcheck shell=bash
# Selects, runs and reports the steps of .ci/run, which sets $logs and includes this file.
#
# A step that has passed is recorded with a hash of its command, the compiler and the sources, and is not run again until
# one of them changes. The manual is a source only of the steps that read it.

manual=(README.md runtime/docs .github/CONTRIBUTING.md)
# While this is true, a step only prints its name.
is_listing=false
# The names of the steps to run, one per line.
selected=

# names_of LIST...: prints the names of the steps in these functions.
names_of() {
    local is_listing=true list
    for list in "$@"; do "$list"; done
}

# select_steps NAMES WORD...: selects the step that each word names, or else all steps whose names contain it.
select_steps() {
    local names=$1 word
    shift
    [ $# -gt 0 ] || selected=$names
    for word in "$@"; do
        selected+=$(grep -xF -e "$word" <<<"$names" || grep -F -e "$word" <<<"$names")$'\n' && continue
        printf '%s\n' "error: no step has \"$word\" in its name; the steps are:" "$names" >&2
        exit 2
    done
}

is_selected() {
    ! $is_listing && grep -qxF -e "$1" <<<"$selected"
}

# report LINE: prints the result of a step. The file collects the results of the steps in the background too.
report() {
    echo "$1" | tee -a "$results" || exit
}

# hash_files PATHSPEC...: hashes the names, modes and contents of the files that git does not ignore.
hash_files() {
    local files=(git ls-files -z --cached --others --exclude-standard -- "$@")
    {
        "${files[@]}" | sort -z | xargs -0r stat -c '%A %N'
        "${files[@]}" | sort -z | xargs -0r sha256sum
    } 2>&1 | sha256sum
}

hash_code() {
    hash_files . "${manual[@]/#/:!}"
}

# fingerprint COMMAND...: hashes everything that decides the result of a step. $reads is `manual` if the manual does,
# and `commit` if the checked-out commit does too.
fingerprint() {
    {
        printf '%s\n' "$@" "$PROPTEST_RNG_SEED"
        rustc -vV
        hash_code
        [ -z "${reads:-}" ] || hash_files "${manual[@]}"
        [ "${reads:-}" != commit ] || git rev-parse HEAD
    } | sha256sum
}

begin() {
    # Outside $logs, so that neither another run in this checkout nor a reset of that folder can hide a failure.
    results=$(mktemp) || exit
    code_at_start=$(hash_code)
}

# run NAME COMMAND...: runs the command, and succeeds if it has passed. Its output is shown only if it fails. A command
# that cannot run on this machine, or only in part, prints a line `step skipped: REASON` and exits with 0.
run() {
    local name=$1 log=$logs/${1// /-}.log TIMEFORMAT='%0R %0U %0S' code reason elapsed user system times
    shift
    { time "$@" >"$log" 2>&1; } 2>"$log.time"
    code=$?
    read -r elapsed user system < <(tail -n 1 "$log.time")
    printf -v times '%5d s, %5d s CPU' "$elapsed" $((user + system))
    reason=$(sed -n 's/^step skipped: //p' "$log" | sort -u | paste -sd '|' | sed 's/|/; /g')
    if [ $code -eq 0 ] && [ -z "$reason" ]; then
        report "ok   $times  $name"
        return 0
    elif [ $code -eq 0 ]; then
        report "skip                       $name: $reason"
        return 1
    fi

    report "FAIL $times  $name (code $code): $*"
    # Print the error lines first: they may be far from the end of the log, and CI may truncate this output.
    {
        grep -E -A 2 '^FAIL|FAILED|panicked at|^error|not printed' "$log" | head -n 40
        echo …
        tail -n 25 "$log"
    } | sed 's/^/      /'
    return 1
}

# step NAME COMMAND...: runs a step if it is selected and has not passed on these sources. If $needs names a function,
# that must succeed first.
step() {
    local name=$1 record=$logs/${1// /-}.passed before
    $is_listing && echo "$name"
    is_selected "$name" || return 0
    before=$(fingerprint "$@")
    if [ "$(cat "$record" 2>/dev/null)" = "$before" ]; then
        report "ok, unchanged              $name"
        return
    fi

    rm -f "$record"
    if [ -n "${needs:-}" ] && ! "$needs"; then
        report "FAIL                       $name: not run, because its build has failed"
    # After an edit during the run, the step may have checked a binary of other sources.
    elif run "$@" && [ "$(hash_code)" = "$code_at_start" ] && [ "$(fingerprint "$@")" = "$before" ]; then
        echo "$before" >"$record"
    fi
}

# in_background FUNCTION: runs its steps at the lowest priority, on the CPU time that the other steps leave. Only steps
# without timeouts belong here. Their process group lets an interrupted gate stop them.
in_background() {
    $is_listing && { "$1"; return; }
    set -m
    { renice -n 19 -p $BASHPID >/dev/null; "$1"; exit 0; } </dev/null &
    set +m
    background=$!
    trap 'kill -- -$background 2>/dev/null' EXIT
}

wait_for_background() {
    $is_listing && return
    wait "$background" || report "FAIL                       the steps in the background were interrupted"
    trap - EXIT
}

finish() {
    local result counts=()
    for result in ok FAIL skip; do counts+=("$(grep -c "^$result" "$results")"); done
    mv "$results" "$logs/results" || exit
    echo "$((SECONDS / 60)) minutes; the logs are in $logs"
    echo "${counts[0]} passed, ${counts[1]} failed, ${counts[2]} skipped"
    exit $((counts[1] > 0))
}
