# Updates the drained node.
if [ -n "$WOLFPACK_COMMAND" ]; then
    sh -ec "$WOLFPACK_COMMAND"
else
    apt_get --with-new-pkgs upgrade
fi
