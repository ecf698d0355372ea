#!/usr/bin/env bash
# What the GitHub action runs: each line of $GLOOMERS_TESTS, with a summary of all and JUnit files beside the reports.
#
# Works elsewhere too, with gloomers on the search path; action.yml describes the variables.
set -uo pipefail

# Prints a workflow command, whose text must stay on one line.
tell() {
    local text=${2//%/%25}
    text=${text//$'\r'/%0D}
    printf '::%s::%s\n' "$1" "${text//$'\n'/%0A}"
}

# Splits a text into the array `words` as a shell does, with quotes, backslashes and comments, but expands nothing.
# Sets `continued` if the text ends with a line continuation. Ends the action if a quote is not closed.
split() {
    local rest=${1//$'\r'/} word='' in_word='' quote='' letter
    words=() continued=''
    while [[ -n $rest ]]; do
        letter=${rest:0:1}
        rest=${rest:1}
        if [[ $letter == "$quote" ]]; then
            quote=
        elif [[ $letter == \\ && -n $rest && (-z $quote || ($quote == \" && $rest == [\"\\\$\`$'\n']*)) ]]; then
            [[ $rest == $'\n'* ]] || word+=${rest:0:1} in_word=yes
            [[ $rest != $'\n' ]] || continued=yes
            rest=${rest:1}
        elif [[ -n $quote ]]; then
            word+=$letter
        elif [[ $letter == [\"\'] ]]; then
            quote=$letter in_word=yes
        elif [[ $letter == [[:space:]] ]]; then
            [[ -z $in_word ]] || words+=("$word")
            word='' in_word=''
        elif [[ $letter == \# && -z $in_word ]]; then
            if [[ $rest == *$'\n'* ]]; then rest=${rest#*$'\n'}; else rest=; fi
        else
            word+=$letter in_word=yes
        fi
    done
    if [[ -n $quote ]]; then
        tell error "a quote ($quote) is not closed: ${1%$'\n'}"
        exit 254
    fi
    [[ -z $in_word ]] || words+=("$word")
}

summary=${GITHUB_STEP_SUMMARY:-gloomers-summary.md}
split "${GLOOMERS_ARGUMENTS:-}"
common_arguments=(${words[@]+"${words[@]}"})
seeds=${GLOOMERS_SEEDS:-0}
shard=${GLOOMERS_SHARD:-1/1}
clock=(--virtual-time)
# Programs run in virtual time on Linux only.
[[ ${GLOOMERS_REAL_TIME:-false} == false && $(uname -s) == Linux ]] || clock=()
if [[ $seeds != 0 && ${#clock[@]} -eq 0 ]]; then
    echo "::error::seeds need virtual time: Linux, and a node without sockets"
    exit 254
fi

number=0
merged=0
status=0
printed=$(mktemp)
trap 'rm -f "$printed"' EXIT
while IFS= read -r line; do
    split "$line"$'\n'
    while [[ -n $continued ]] && IFS= read -r next; do
        line+=$'\n'$next
        split "$line"$'\n'
    done
    [[ ${#words[@]} -gt 0 ]] || continue
    number=$((number + 1))
    # The words after `--` go to the node, before those that all tests share.
    arguments=(${common_arguments[@]+"${common_arguments[@]}"})
    for ((place = 1; place < ${#words[@]}; place++)); do
        [[ ${words[place]} == -- ]] || continue
        arguments=("${words[@]:place+1}" ${arguments[@]+"${arguments[@]}"})
        words=("${words[@]:0:place}")
    done
    if [[ $shard == merge ]]; then
        # Each shard has left a report for this line, unless the line runs the challenges.
        [[ ${words[0]} != challenges ]] || continue
        if ! compgen -G "gloomers-$number-*.json" >/dev/null; then
            tell error "no shard has left a report (gloomers-$number-*.json) to merge: $line"
            [[ $status -ne 0 ]] || status=254
            continue
        fi
        merged=$((merged + 1))
        arguments=()
        command=(gloomers swarm merge gloomers-"$number"-*.json --markdown "$summary")
    elif [[ ${words[0]} == challenges ]]; then
        command=(gloomers challenges --markdown --junit "gloomers-$number.xml" --bin-dir "$GLOOMERS_BIN" "${words[@]:1}")
        [[ ${#clock[@]} -gt 0 ]] || command+=(--real)
    elif [[ $seeds != 0 ]]; then
        command=(gloomers swarm -w "${words[@]}" --bin "$GLOOMERS_BIN" --seeds "$seeds" --shard "$shard"
            --markdown "$summary" --json "gloomers-$number-${shard//\//-of-}.json"
            --junit "gloomers-$number-${shard//\//-of-}.xml" --quiet)
    else
        command=(gloomers test -w "${words[@]}" --bin "$GLOOMERS_BIN" ${clock[@]+"${clock[@]}"}
            --markdown "$summary" --junit "gloomers-$number.xml" --quiet)
    fi
    if [[ ${#arguments[@]} -gt 0 && ${words[0]} == challenges ]]; then
        echo "::warning::challenges give programs no arguments: write a script that does"
    elif [[ ${#arguments[@]} -gt 0 ]]; then
        command+=(-- "${arguments[@]}")
    fi

    tell group "${command[*]}"
    "${command[@]}" </dev/null | tee "$printed"
    ended=$?
    # The options of the first test that failed.
    failure=
    if [[ ${words[0]} == challenges ]]; then
        cat "$printed" >>"$summary"
        # The second cell is code, in which bars are escaped.
        # shellcheck disable=SC2016 # the backticks are Markdown
        failure=$(awk -F' [|] ' '$3 == "invalid" && $2 ~ /^`/ { print $2; exit }' "$printed" |
            sed -E 's/^`+ ?//; s/ ?`+$//; s/\\[|]/|/g')
    elif [[ $seeds != 0 && $shard != merge ]]; then
        failure=$(awk 'sub(/^    gloomers test /, "") { found = $0 } /^$/ && found { exit } END { print found }' "$printed")
    fi
    if [[ $ended -eq 1 && -n $failure ]]; then
        # Neither the table nor a swarm says why, so the first failure is repeated, that of a swarm as small as it became.
        bash -c "gloomers test --quiet --markdown $(printf %q "$summary") $failure"
    fi
    echo "::endgroup::"
    if [[ $ended -ne 0 ]]; then
        tell error "gloomers ended with status $ended: $line"
        [[ $status -ne 0 ]] || status=$ended
    fi
done <<<"${GLOOMERS_TESTS:-}"

if [[ $number -eq 0 ]]; then
    echo "::error::there is no test: GLOOMERS_TESTS is empty"
    status=254
elif [[ $shard == merge && $merged -eq 0 && $status -eq 0 ]]; then
    echo "::error::there is no report to merge: challenges leave none"
    status=254
fi
exit "$status"
