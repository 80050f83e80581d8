#!/bin/bash
# Precedes every story.
set -E
trap 'echo "failed: $BASH_COMMAND" >&2' ERR

# The standard input must match each pattern.
says() {
    local said pattern
    said=$(cat)
    echo "$said"
    [[ $said != *'has not failed: '* ]] || return
    for pattern; do grep -Eq -- "$pattern" <<< "$said" || { echo "lacks: $pattern" >&2; return 1; }; done
}

# A pipe hides the exit status, so 'says' looks for the complaint.
fails() {
    if "$@" 2>&1; then echo "has not failed: $*"; return 1; fi
}

eventually() {
    local began=$SECONDS
    until "$@"; do [ $SECONDS -lt $((began + 600)) ] || return; sleep "$(((SECONDS - began) / 10)).3"; done
}

# Calls the story's function 'put' with rising numbers, and notes those that it acknowledges.
keep_writing() {
    touch /run/acknowledged
    { declare -f; echo "for ((n = 1; ; n++)); do put \$n && echo \$n >> /run/acknowledged; sleep $1; done"; } > /run/writer
    systemd-run -q -p StandardOutput=null bash /run/writer
}

has_grown() { [ "$(wc -l < /run/acknowledged)" -gt $(($1 + 1)) ]; }
fetch_stored() { stored > /run/stored; }

# The application takes writes, and the story's function 'stored' prints all that it has ever acknowledged.
has_every_write() {
    eventually has_grown "$(wc -l < /run/acknowledged)"
    sort /run/acknowledged > /run/wanted
    eventually fetch_stored
    sort -u /run/stored | comm -13 - /run/wanted | sed 's/^/lost: /' | fails grep .
    echo "all $(wc -l < /run/wanted) writes are there"
}
