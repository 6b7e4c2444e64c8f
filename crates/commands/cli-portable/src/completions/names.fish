
# Prints the names of contexts or secrets that complete the current word.
function __conclave_names
    set -l words (commandline -opc)
    set -l word (commandline -ct | string unescape)
    set -e words[1]
    conclave completions fish -- $words "$word" 2>/dev/null
end
complete -c conclave -a '(__conclave_names)'
for option in context secret prefix fields-of
    complete -c conclave -n "__fish_prev_arg_in --$option" -l $option -x -a '(__conclave_names)'
end
