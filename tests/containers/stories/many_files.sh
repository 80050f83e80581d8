#!/bin/bash
# The story of 'cargo xtask bench files'. Node a has the tree, and node b gets it.

TREE=/srv/tree

now() { date +%s.%N; }
since() { awk "BEGIN { printf \"%.2f\", $(now) - $1 }"; }
used_ns() { systemctl show -P CPUUsageNSec wolfpack-files; }

# The argument is the number of files, which have 10 KB on average.
make_tree() {
    python3 - "$1" <<'END'
import os, sys
for number in range(int(sys.argv[1])):
    directory = f"/srv/tree/{number // 2000}/{number // 20}"
    os.makedirs(directory, exist_ok=True)
    with open(f"{directory}/{number}", "wb") as file:
        file.write(os.urandom(500_000 if number % 100 == 0 else 5000))
END
    sync
    printf '%s\n' '[tree]' "path = $TREE" 'uid = root' 'gid = root' > /etc/rsyncd.conf
    systemctl start rsync
}

first_copies() {
    local began
    began=$(now)
    rsync -aAX rsync://a/tree/ $TREE
    echo "first copy by rsync, not encrypted: $(since "$began") s"
    sync -f $TREE
    echo "the same, until it is on the disk: $(since "$began") s"
    rm -r $TREE
    sync
    wolfpack group create web --preferred a > /dev/null
    wolfpack resource create app --group web --type generic-application --set 'command=sleep infinity' > /dev/null
    wolfpack group start web --wait > /dev/null
    began=$(now)
    wolfpack files add web $TREE > /dev/null
    echo "first copy by Wolfpack, until it is on the disk: $(since "$began") s"
}

# The nodes share a clock.
change_one_file() { now > $TREE/0/0/changed; }

await_the_change() {
    until [ -s $TREE/0/0/changed ] && [ "$(< $TREE/0/0/changed)" != "$(cat /run/seen 2> /dev/null)" ]; do sleep 0.05; done
    cp $TREE/0/0/changed /run/seen
    echo "one changed file: $(since "$(< /run/seen)") s"
    sleep 3
}

process() { echo "/proc/$(systemctl show -P MainPID wolfpack-files)"; }
written() { awk '/^write_bytes/ { print $2 }' "$(process)/io"; }
memory() { awk '/VmRSS/ { print int($2 / 1024), "MiB" }' "$(process)/status"; }
begin_counting() { sleep 3; used_ns > /run/used; written > /run/written; now > /run/began; }

# The argument is the number of edits.
end_edits() {
    echo "each edit on $HOSTNAME: $((($(used_ns) - $(< /run/used)) / $1 / 1000000)) ms of processor time," \
        "$((($(written) - $(< /run/written)) / $1 / 1000)) kB written; $(memory)"
}

switches_over() {
    local began
    now > $TREE/0/0/changed
    began=$(now)
    wolfpack group move web --wait > /dev/null
    echo "switchover after an edit: $(since "$began") s"
    sleep 3
}

end_idle() {
    awk "BEGIN { printf \"idle on $HOSTNAME: %.2f %% of a core, \", ($(used_ns) - $(< /run/used)) / 1e7 / $(since "$(< /run/began)") }"
    memory
}
