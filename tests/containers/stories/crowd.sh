#!/bin/bash
# For 'cargo xtask bench crowd'. Each function prints rows of its table.

# Of the whole container, with systemd and the applications.
used_ms() { awk 'NR == 1 { print int($2 / 1000) }' /sys/fs/cgroup/cpu.stat; }
elapsed_ms() { local began=${EPOCHREALTIME/./}; "$@" > /dev/null && echo $(((${EPOCHREALTIME/./} - began) / 1000)); }
apply() { cat > /run/crowd.toml; wolfpack config apply /run/crowd.toml > /dev/null; }
group() { printf '[group.%s]\npreferred = ["a"]\n' "$1"; }
resource() { printf '[resource.%s]\ngroup = "%s"\ntype = "%s"\n' "${@:1:3}"; [ $# = 3 ] || printf '%s = "%s"\n' "${@:4}"; }

idle_share() {
    local before
    sleep 15
    before=$(used_ms)
    sleep 60
    awk "BEGIN { printf \"| $1 | %.1f %% of a core |\\n\", ($(used_ms) - $before) / 600 }"
}

install_units() {
    printf '[Service]\nExecStartPre=/bin/sleep 0.5\nExecStart=/bin/sleep infinity\n' > /etc/systemd/system/u@.service
    systemctl start nginx
}

units() {
    local n bare
    { group many; for n in {1..100}; do resource "u$n" many generic-service unit "u@$n"; done; } | apply
    for n in first second third; do
        sleep 15
        bare=$(elapsed_ms systemctl start u@bare{1..100})
        systemctl stop u@bare{1..100}
        echo "| $n start of 100 units | $(elapsed_ms wolfpack group online many --wait) ms; systemctl $bare ms |"
        wolfpack group offline many --wait > /dev/null
    done
}

groups() {
    local n
    for n in {1..100}; do
        group "g$n"
        resource "ip$n" "g$n" ip-address network public address "10.77.0.$((n + 50))/24"
        resource "u$n" "g$n" generic-service unit "u@$n" check "http://10.77.0.$((n + 50))/"
    done | apply
    for n in {1..100}; do wolfpack group online "g$n" > /dev/null; done
    for n in {1..100}; do wolfpack group online "g$n" --wait=300 > /dev/null; done
    # Each new group is rehearsed at once, and then hourly.
    sleep 45
    idle_share '100 idle groups with address, unit and HTTP check'
}

addresses() {
    local n count
    for count in 100 1000; do
        { group many; for n in $(seq $count); do resource "ip$n" many ip-address network public address "10.78.$((n / 250)).$((n % 250 + 1))/32"; done; } | apply
        wolfpack group online many --wait=300 > /dev/null
        idle_share "$count idle addresses"
    done
}

# Of the monitors, and of their children.
ticks() { pgrep -f '^[^ ]* --monitor' | sed 's|.*|/proc/&/stat|' | xargs awk '{ own += $14 + $15; theirs += $16 + $17 } END { print own, theirs }'; }

agents() {
    local n verb
    for n in {1..400}; do sleep 600 & done
    { group many; for n in {1..500}; do resource "r$n" many ocf:heartbeat:Dummy; done; } | apply
    for verb in online offline; do
        { ticks; wolfpack group $verb many --wait=300 > /dev/null; ticks; } | xargs |
            awk -v verb=$verb '{ printf "| 500 agents %s, beside 400 processes | monitor %.1f s of processor time; agents %.1f s |\n", verb, ($3 - $1) / 100, ($4 - $2) / 100 }'
    done
}
