#!/usr/bin/env bash
# The entry point of the GitHub action. Runs each line of $GLOOMERS_TESTS, and writes one summary for all lines and
# JUnit files next to the reports.
#
# Also works outside GitHub if gloomers is on PATH. action.yml describes the variables.
set -uo pipefail

# Prints a workflow command, escaping its text so that it stays on one line.
workflow_command() {
    local text=${2//%/%25}
    text=${text//$'\r'/%0D}
    printf '::%s::%s\n' "$1" "${text//$'\n'/%0A}"
}

# Splits text into the array `words`. Handles quotes, backslashes and comments like a shell, but expands nothing. Sets
# `continued` if the text ends with a line continuation. Exits if a quote is not closed.
split() {
    local rest=${1//$'\r'/} word='' in_word='' quote='' char
    words=() continued=''
    while [[ -n $rest ]]; do
        char=${rest:0:1}
        rest=${rest:1}
        if [[ $char == "$quote" ]]; then
            quote=
        elif [[ $char == \\ && -n $rest && (-z $quote || ($quote == \" && $rest == [\"\\\$\`$'\n']*)) ]]; then
            [[ $rest == $'\n'* ]] || word+=${rest:0:1} in_word=yes
            [[ $rest != $'\n' ]] || continued=yes
            rest=${rest:1}
        elif [[ -n $quote ]]; then
            word+=$char
        elif [[ $char == [\"\'] ]]; then
            quote=$char in_word=yes
        elif [[ $char == [[:space:]] ]]; then
            [[ -z $in_word ]] || words+=("$word")
            word='' in_word=''
        elif [[ $char == \# && -z $in_word ]]; then
            if [[ $rest == *$'\n'* ]]; then rest=${rest#*$'\n'}; else rest=; fi
        else
            word+=$char in_word=yes
        fi
    done
    if [[ -n $quote ]]; then
        workflow_command error "unclosed quote ($quote) in: ${1%$'\n'}"
        exit 254
    fi
    [[ -z $in_word ]] || words+=("$word")
}

# Succeeds if `words` contains one of the given options.
has_option() {
    local word option
    for word in "${words[@]}"; do
        for option; do
            [[ $word != "$option" && $word != "$option"=* ]] || return 0
        done
    done
    return 1
}

# Replaces each file or folder that the artifact upload might reject with an archive. The upload accepts only some
# characters in names, follows links, and must be able to read everything, whereas programs may write any file.
# shellcheck disable=SC2317,SC2329 # a trap calls it
pack_files() {
    local path name archive
    local runs=(store/*/[0-9]*T[0-9]*)
    [[ -d ${runs[0]} ]] || return 0
    while IFS= read -r -d '' path; do
        name=${path##*/}
        archive=${path%/*}/${name//[\":<>|*?$'\r\n']/_}
        while [[ -e $archive.tar.gz ]]; do archive+=_; done
        # A file may be a hard link to one of the user's, whose mode must stay as it is.
        find "$path" -type d -exec chmod u+rwx {} \; -o -type f -links 1 -exec chmod u+r {} +
        if tar -czf "$archive.tar.gz" -C "${path%/*}" "./$name"; then
            rm -rf "$path"
        else
            workflow_command warning "$path could not be archived"
        fi
    done < <(find "${runs[@]}" \( -type d \( -name files -o -name data \) -o -name $'*[":<>|*?\r\n]*' \) \
        -prune -print0)
}

# Copies shard reports into the folder `$scratch`, without the checksums of their builds. Each shard's job builds the
# node from the same commit, but builds that hold a time stamp differ, and `gloomers swarm merge` would refuse them.
copy_without_builds() {
    local report
    for report; do
        sed '/^  "build": "[0-9a-f]*",$/d' "$report" >"$scratch/$report"
    done
}

summary=${GITHUB_STEP_SUMMARY:-gloomers-summary.md}
split "${GLOOMERS_ARGUMENTS:-}"
common_arguments=(${words[@]+"${words[@]}"})
seeds=${GLOOMERS_SEEDS:-0}
shard=${GLOOMERS_SHARD:-1/1}
# Only Linux supports virtual time for external programs. Only `gloomers test` runs in real time by default.
clock=(--virtual-time) real=()
[[ ${GLOOMERS_REAL_TIME:-false} == false && $(uname -s) == Linux ]] || clock=() real=(--real)

number=0
merged=0
status=0
scratch=$(mktemp -d) || exit 255
printed=$scratch/printed
trap 'rm -rf "$scratch"; pack_files' EXIT
while IFS= read -r line; do
    split "$line"$'\n'
    while [[ -n $continued ]] && IFS= read -r next; do
        line+=$'\n'$next
        split "$line"$'\n'
    done
    [[ ${#words[@]} -gt 0 ]] || continue
    number=$((number + 1))
    # Words after `--` are arguments for the node. They precede the arguments that all tests share.
    arguments=(${common_arguments[@]+"${common_arguments[@]}"})
    for ((index = 1; index < ${#words[@]}; index++)); do
        [[ ${words[index]} == -- ]] || continue
        arguments=("${words[@]:index+1}" ${arguments[@]+"${arguments[@]}"})
        words=("${words[@]:0:index}")
    done
    [[ ${words[0]} == -* || ${words[0]} == challenges || ${words[0]} == regress ]] || words=(-w "${words[@]}")
    subject=()
    if has_option --server; then
        # The shared arguments are meant for the program in `bin`.
        if [[ ${#common_arguments[@]} -gt 0 ]]; then
            workflow_command warning "arguments are not passed to a server; put them into its command: $line"
            arguments=("${arguments[@]:0:${#arguments[@]}-${#common_arguments[@]}}")
        fi
    elif [[ -n ${GLOOMERS_BIN:-} ]]; then
        subject=(--bin "$GLOOMERS_BIN")
    elif [[ $shard != merge ]] && { [[ ${words[0]} == challenges ]] || ! has_option --bin --config; }; then
        # Without a program, gloomers would test its built-in node.
        workflow_command error "nothing to test; set the input bin, or add --server to the line: $line"
        [[ $status -ne 0 ]] || status=254
        continue
    fi
    if [[ $shard == merge ]]; then
        # Each shard wrote a report for this line, unless the line runs the challenges or regression tests.
        [[ ${words[0]} != challenges && ${words[0]} != regress ]] || continue
        if ! compgen -G "gloomers-$number-*.json" >/dev/null; then
            workflow_command error "found no shard reports (gloomers-$number-*.json) to merge for: $line"
            [[ $status -ne 0 ]] || status=254
            continue
        fi
        merged=$((merged + 1))
        arguments=()
        copy_without_builds gloomers-"$number"-*.json
        command=(gloomers swarm merge "$scratch"/gloomers-"$number"-*.json --markdown-file "$summary")
    elif [[ ${words[0]} == challenges ]]; then
        command=(gloomers challenges --markdown --junit "gloomers-$number.xml" --bin-dir "${GLOOMERS_BIN:-}" "${words[@]:1}")
        command+=(${real[@]+"${real[@]}"})
    elif [[ ${words[0]} == regress ]]; then
        command=(gloomers "${words[@]}" ${subject[@]+"${subject[@]}"} --markdown-file "$summary"
            --junit "gloomers-$number.xml" --quiet ${real[@]+"${real[@]}"})
    elif [[ $seeds != 0 ]]; then
        command=(gloomers swarm "${words[@]}" ${subject[@]+"${subject[@]}"} --seeds "$seeds" --shard "$shard"
            --markdown-file "$summary" --json-file "gloomers-$number-${shard//\//-of-}.json"
            --junit "gloomers-$number-${shard//\//-of-}.xml" --quiet ${real[@]+"${real[@]}"})
    else
        command=(gloomers test "${words[@]}" ${subject[@]+"${subject[@]}"} ${clock[@]+"${clock[@]}"}
            --markdown-file "$summary" --junit "gloomers-$number.xml" --quiet)
    fi
    if [[ ${#arguments[@]} -gt 0 && ${words[0]} == challenges ]]; then
        echo "::warning::challenges does not pass arguments to programs; use a wrapper script instead"
    elif [[ ${#arguments[@]} -gt 0 ]]; then
        command+=(-- "${arguments[@]}")
    fi

    workflow_command group "${command[*]}"
    "${command[@]}" </dev/null | tee "$printed"
    exit_code=$?
    # The options that reproduce the first failed test.
    failure=
    if [[ ${words[0]} == challenges ]]; then
        cat "$printed" >>"$summary"
        # The options are in the table's second cell, formatted as code with `|` escaped.
        # shellcheck disable=SC2016 # the backticks are Markdown
        failure=$(awk -F' [|] ' '$3 == "invalid" && $2 ~ /^`/ { print $2; exit }' "$printed" |
            sed -E 's/^`+ ?//; s/ ?`+$//; s/\\[|]/|/g')
    elif [[ ${words[0]} == regress ]]; then
        failure=$(awk '/^failed / { failed = 1 } failed && sub(/^    gloomers test /, "") { print; exit }' "$printed")
    elif [[ $seeds != 0 && $shard != merge ]]; then
        failure=$(awk 'sub(/^    gloomers test /, "") { found = $0 } /^$/ && found { exit } END { print found }' "$printed")
    fi
    if [[ $exit_code -eq 1 && -n $failure ]]; then
        # Only `gloomers test` explains a failure, so replay the first one to get an explanation.
        # For a swarm, this replays the shrunk test.
        bash -c "gloomers test --quiet --markdown-file $(printf %q "$summary") $failure"
    fi
    echo "::endgroup::"
    if [[ $exit_code -ne 0 ]]; then
        workflow_command error "gloomers exited with status $exit_code: $line"
        [[ $status -ne 0 ]] || status=$exit_code
    fi
done <<<"${GLOOMERS_TESTS:-}"

if [[ $number -eq 0 ]]; then
    echo "::error::no tests to run: GLOOMERS_TESTS is empty"
    status=254
elif [[ $shard == merge && $merged -eq 0 && $status -eq 0 ]]; then
    echo "::error::no reports to merge: only swarms write them"
    status=254
fi
exit "$status"
