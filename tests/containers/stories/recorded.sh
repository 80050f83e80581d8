#!/bin/bash
# Records what a job finds on a server that has been in use, for the unit tests of crates/jobs/src/inspection.

install_a_used_server() {
    mkdir /var/www/shop /var/www/media
    printf '%s\n' '[Service]' WorkingDirectory=/var/www/shop 'ExecStart=sleep infinity' > /etc/systemd/system/shop.service
    printf '%s\n' '[Unit]' Requires=nginx.service '[Service]' 'ExecStart=sleep infinity' > /etc/systemd/system/stats.service
    printf '%s\n' '[Service]' Type=oneshot 'ExecStart=tar cf /root/www.tar /var/www' > /etc/systemd/system/backup.service
    printf '%s\n' '[Service]' Type=oneshot 'ExecCondition=wolfpack if-owner web' 'ExecStart=du /var/www' > /etc/systemd/system/guarded.service
    for name in backup guarded; do printf '%s\n' '[Timer]' OnCalendar=yearly > /etc/systemd/system/$name.timer; done
    systemctl start nginx shop stats backup.timer guarded.timer
    mount -t tmpfs media /var/www/media
    printf '%s\n' 'wolfpack if-owner web -- true' 'find /var/www -name "*.tmp" -delete' > /usr/local/bin/tidy
    echo '0 0 1 1 * tidy' | crontab -
    useradd deploy
    setfacl -m u:deploy:r /var/www/shop
    echo '# edited' >> /etc/nginx/nginx.conf
}

begin_to_record() {
    systemctl set-environment WOLFPACK_RECORD=/root/recording.jsonl
    systemctl restart wolfpack-jobs
}

inspect() {
    fails wolfpack role create nginx web --address 10.77.0.60/24 --disk lab --from a --set check=http://10.77.0.60/missing --dry-run |
        says 'nothing was changed' '--with shop.service'
}
