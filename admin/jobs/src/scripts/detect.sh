# Prints what the script 'detect' of the role finds, or why it fails. It changes nothing.
exec 4>&1
{
    said=$(hook "$WOLFPACK_DETECT" 2>&1 >&3) ||
        printf '%s\n' "${said:-the script detect of the role fails}" | sed -n '$s/^/fact problem=/p' >&4
} 3>&1 | awk '{ print "fact found " $0 }'
