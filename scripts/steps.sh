# shellcheck shell=bash
# Runs the steps of scripts/test.sh, and reports their times.

title=
passed=0
left_out=()
# Tests that this machine cannot run add a line each.
LEFT_OUT_TESTS=$(mktemp)
export LEFT_OUT_TESTS
# One line for each step that has ended: its seconds and its title.
table=

summary() {
    local status=$? line
    while read -r line; do left_out+=("$line"); done < <(sort -u "$LEFT_OUT_TESTS")
    rm -f "$LEFT_OUT_TESTS"
    printf '\n== Seconds of each step\n%s' "$table"
    if [ $status != 0 ]; then
        printf '\n== FAILED: %s (exit code %d)\n' "$title" $status
        return
    fi
    printf '\n== All %d checks passed in %d min %d s\n' "$passed" $((SECONDS / 60)) $((SECONDS % 60))
    for title in ${left_out[@]+"${left_out[@]}"}; do printf '== Left out: %s\n' "$title"; done
}
trap summary EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

step() { # TITLE COMMAND...
    title=$1
    local start=$SECONDS
    shift
    printf '\n== %s\n' "$title"
    "$@"
    local took=$((SECONDS - start))
    printf '== %s: ok, %d s\n' "$title" $took
    table+=$(printf '%6d  %s' $took "$title")$'\n'
    passed=$((passed + 1))
}

leave_out() { # TITLE REASON
    if [ -n "${CI:-}" ] && ! grep -qxF "$2" .ci/allowed-skips.txt; then
        title="$1, which CI must not skip ($2); see .ci/allowed-skips.txt"
        exit 1
    fi
    printf '\n== %s: left out, %s\n' "$1" "$2"
    left_out+=("$1 ($2)")
}
