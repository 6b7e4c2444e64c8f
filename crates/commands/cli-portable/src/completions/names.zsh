# Completes the name of a context or secret, and fails if there is none.
_conclave_names() {
    local -a names
    names=(${(f)"$(${words[1]} completions zsh -- "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null)"})
    (( $#names )) || return 1
    compadd -S '' -- ${(M)names:#*/}
    compadd -- ${names:#*/}
    return 0
}
