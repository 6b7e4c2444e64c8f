# shellcheck shell=bash
# Completes the name of a context or secret, and fails if there is none.
_conclave_names() {
    local words word name kept=
    # COMP_WORDS is also split at ":" and "=", so split the line again. The dot preserves an empty last word.
    # shellcheck disable=SC2162 # Backslashes quote here, as they do in the command.
    IFS=$' \t' read -a words <<<"${COMP_LINE:0:COMP_POINT}."
    word=${words[${#words[@]} - 1]%.}
    # bash replaces only the end of the word, which it passes as $2.
    [[ $word == *"$2" ]] && kept=${word%"$2"}
    COMPREPLY=()
    while IFS= read -r name; do
        [[ $name == */ ]] && compopt -o nospace 2>/dev/null
        # Other users choose the names, so the shell must not interpret them.
        printf -v name %q "${name#"$kept"}"
        COMPREPLY+=("$name")
    done < <("$1" completions bash -- "${words[@]:1:${#words[@]}-2}" "$word" 2>/dev/null)
    ((${#COMPREPLY[@]} > 0))
}
