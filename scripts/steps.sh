# shellcheck shell=bash
# Runs the steps of scripts/test.sh, and reports their times.

records=$(mktemp -d)
# Each test or step that this machine cannot run adds a line.
export LEFT_OUT_TESTS=$records/left-out
# The fault lab adds a line for each rule of each run: its status, its name and the store.
LAB_RULES=$records/lab-rules
touch "$LEFT_OUT_TESTS" "$LAB_RULES" "$records/times"
title=
background=

unchecked_lab_rules() {
    awk -F '\t' '
        $1 == "Checked" { checked[$2]++ }
        $1 == "NotChecked" { stores[$2] = stores[$2] " " $3 }
        END { for (rule in stores) printf "%s, on%s (checked in %d other runs)\n", rule, stores[rule], checked[rule] }
    ' "$LAB_RULES" | sort
}

each_lab_rule_is_checked() {
    [ -s "$LAB_RULES" ] && ! unchecked_lab_rules | grep -F '(checked in 0 '
}

summary() {
    local status=$?
    if [ -n "$background" ]; then kill -- "-$background" 2>/dev/null || true; fi
    printf '\n== Seconds of each step\n'
    cat "$records/times"
    if [ $status = 0 ]; then
        printf '\n== All %d checks passed in %d min %d s\n' "$(wc -l <"$records/times")" $((SECONDS / 60)) $((SECONDS % 60))
        sort -u "$LEFT_OUT_TESTS" | sed 's/^/== Left out: /'
        unchecked_lab_rules | sed 's/^/== NOT CHECKED by the fault lab: /'
    else
        printf '\n== FAILED: %s (exit code %d)\n' "$title" $status
    fi
    rm -rf "$records"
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
    printf '%6d  %s%s\n' $took "$title" "${suffix:-}" >>"$records/times"
}

leave_out() { # TITLE REASON
    if [ -n "${CI:-}" ] && ! grep -qxF "$2" .ci/allowed-skips.txt; then
        title="$1, which CI must not skip ($2); see .ci/allowed-skips.txt"
        exit 1
    fi
    printf '\n== %s: left out, %s\n' "$1" "$2"
    echo "$1 ($2)" >>"$LEFT_OUT_TESTS"
}

step_with() { # PROGRAM TITLE COMMAND...
    if has "$1"; then step "${@:2}"; else leave_out "$2" "it needs $1"; fi
}

# Runs steps at the lowest priority, so that they get only the processor time that the other steps
# leave.
start_background() { # FUNCTION
    # Job control gives the steps their own process group, which `summary` can kill as a whole.
    set -m
    (
        trap 'echo "$title" >"$records/last-title"' EXIT
        suffix=" (in the background)"
        "$1"
    ) </dev/null >"$records/background" 2>&1 &
    background=$!
    set +m
    renice -n 19 -g $background >/dev/null
}

# Waits for the background steps, prints their output, and fails if one of them has failed.
join_background() {
    local status=0
    wait "$background" || status=$?
    background=
    cat "$records/background"
    title=$(cat "$records/last-title")
    return $status
}
