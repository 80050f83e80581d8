#!/bin/bash
# Servers that have been in use. Node a has the application.

web=(wolfpack role create nginx web --address 10.77.0.60/24)
unit() { local name=$1; shift; printf '%s\n' "$@" > "/etc/systemd/system/$name"; }
move() { wolfpack group move web --to "$1" --wait; }

install_neighbours() {
    mkdir /var/www/shop
    unit shop.service '[Service]' WorkingDirectory=/var/www/shop 'ExecStart=sleep infinity' '[Install]' WantedBy=multi-user.target
    unit stats.service '[Unit]' Requires=nginx.service '[Service]' 'ExecStart=sleep infinity' '[Install]' WantedBy=multi-user.target
    unit backup.service '[Service]' Type=oneshot 'ExecStart=tar cf /root/www.tar /var/www'
    unit backup.timer '[Timer]' OnCalendar=yearly '[Install]' WantedBy=timers.target
    systemctl enable -q --now nginx shop stats backup.timer
    mkdir -p /root/site/DEBIAN
    printf '%s\n' 'Package: site' 'Version: 1' 'Architecture: all' 'Maintainer: root' 'Description: test' > /root/site/DEBIAN/control
    printf '%s\n' '#!/bin/sh -e' 'date > /var/www/shop/schema' 'ln -s nginx.conf /etc/nginx/link$$' |
        install /dev/stdin /root/site/DEBIAN/postinst
    dpkg-deb -Znone -b /root/site
}

neighbours_are_named_and_taken_along() {
    mkdir /var/www/media
    mount -t tmpfs media /var/www/media
    echo 'find /var/www -name "*.tmp" -delete' > /usr/local/bin/tidy
    echo '0 0 1 1 * tidy' | crontab -
    fails "${web[@]}" --disk lab --set check=http://10.77.0.60/missing | says 'nothing was changed' '--with shop.service' \
        'stats.service depends on' '--with backup.timer' 'crontabs/root uses /var/www' 'mount at /var/www/media' 'HTTP status 404'
    umount /var/www/media
    "${web[@]}" --disk lab --with shop.service,stats.service,backup.timer --ignore /var/spool/cron/crontabs/root
    systemctl is-active shop stats | fails grep inactive
    echo newest > /var/www/html/index.html
    systemctl start backup
    rm /root/www.tar
    runuser -u nobody -- wolfpack if-owner web -- sh -c 'exit 3' || [ $? = 3 ]
    wolfpack if-owner web -- sleep 100 < /dev/null & sleep 1
    move b
    wait $! || [ $? = 255 ]
}

the_idle_node_has_nothing() {
    fails tar cf /root/old.tar /var/www
    fails cp /etc/hostname /etc/nginx/conf.d/
    systemctl start backup
    [ ! -e /root/www.tar ]
    wolfpack if-owner web -- false
    fails wolfpack if-owner wbe -- true | says 'no such group'
    dpkg -i /root/site.deb
    [ ! -e /var/www ]
    wolfpack role check web | says 'accepts the current configuration' 'Verdict.*expected'
    install -D /etc/hostname /var/www/html/deployed
    fails wolfpack role check web | says "written to /var/www on the idle node 'a'"
    move a
    fails wolfpack role check web | says 'hides files that were written to /var/www'
    move b
    wolfpack role check web --repair
    ls /var/.before-wolfpack/www.*/html/deployed
    wolfpack node update a --command 'sleep 1; dpkg -i /root/site.deb' | says 'own copy of /var/www \(shop/schema\)' '/etc/nginx \(link'
}

roles_change_and_end() {
    local text="100% 'a' \\% \\\\ \$b"
    move a
    wolfpack role add web cron --set 'schedule=* * * * *' --set "command=printf %s $(printf %q "$text") > /var/www/typed"
    fails wolfpack role set web --set cron.schedule=daily --yes | says 'is no schedule'
    fails wolfpack role set web --address 10.77.0.61/24 | says "check 'alive:http://10.77.0.60/' -> 'alive:http://10.77.0.61/'" 'add --yes'
    wolfpack role set web --address 10.77.0.61/24 --yes
    curl -fsS http://10.77.0.61/ | says newest
    wolfpack role set web --nodes a --yes | says '- node b'
    wolfpack role set web --nodes a,b --yes | says '\+ node b' 'is changed'
    install -D /etc/hostname /srv/more/old
    wolfpack role set web --set data=/var/www,/srv/more --yes
    mv /srv/more/old /srv/more/new
    wolfpack role set web --set data=/var/www --yes
    [ "$(ls /srv/more)" = new ]
    wolfpack role add web directory --set data=/srv/more --existing-data replace
    wolfpack group rename web site
    rm -f /var/www/typed
    eventually test -s /var/www/typed
    [ "$(< /var/www/typed)" = "$text" ]
    wolfpack role remove site --part backup --yes
    wolfpack role remove site --to b --yes
    curl -fsS http://10.77.0.2/ | says newest
    [ ! -e /var/www ]
}

# The certificates come from a local ACME server, and are always due.
start_authority() {
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout /root/key \
        -out /root/acme.crt 2> /dev/null
    echo '{"pebble":{"listenAddress":"127.0.0.1:14000","certificate":"/root/acme.crt","privateKey":"/root/key"}}' > /root/pebble.json
    systemd-run -q -E PEBBLE_VA_ALWAYS_VALID=1 -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /root/pebble.json
    printf '\n%s\n' 'server = https://localhost:14000/dir' no-verify-ssl force-renewal >> /etc/letsencrypt/cli.ini
    eventually curl -skfo /dev/null https://localhost:14000/dir
}

install_proxy() {
    start_authority
    certbot -qn certonly --webroot -w /tmp --agree-tos --register-unsafely-without-email -d shop.test 2> /dev/null
    echo 'server { listen 443 ssl; ssl_certificate /etc/letsencrypt/live/shop.test/fullchain.pem;
        ssl_certificate_key /etc/letsencrypt/live/shop.test/privkey.pem; return 200 shop; }' > /etc/nginx/conf.d/shop.conf
    systemctl enable -q --now nginx
}

typed_on_the_new_node() {
    fails "${web[@]}" | says 'node a has /etc/nginx/conf.d/shop.conf.*--from'
    fails "${web[@]}" --from a | says '--with certbot'
    echo '# only here' > /etc/nginx/conf.d/own.conf
    "${web[@]}" --from a --with certbot
}

a_renewal_reaches_the_next_owner() {
    local served
    systemctl start certbot
    move b
    served=$(openssl s_client -connect 10.77.0.60:443 < /dev/null 2> /dev/null | openssl x509)
    [ "$served" = "$(< /etc/letsencrypt/archive/shop.test/cert2.pem)" ]
    systemctl start certbot
    [ ! -e /etc/letsencrypt/archive/shop.test/cert3.pem ]
}

the_proxy_gets_a_disk() {
    grep -r 'only here' /var/backups/wolfpack/files
    wolfpack role add web mariadb --disk lab --from b
    move a
    curl -fsSk https://10.77.0.60/ | says shop
    move b
    mariadb -e 'CREATE DATABASE newest'
    wolfpack role remove web --part mariadb --to b --yes
    mariadb -e 'USE newest'
    wolfpack role check web
}

what_redis_has_in_memory_moves_in() {
    local cache=(wolfpack role create redis cache --address 10.77.0.60/24 --disk lab --from a)
    systemctl start redis-server
    printf '%s\n' 'CONFIG SET appendonly yes save ""' 'CONFIG REWRITE' 'CONFIG SET appendonly no' 'SET key newest' | redis-cli
    useradd deploy
    setfacl -m u:deploy:r /var/lib/redis
    fails "${cache[@]}" | says 'unlike redis.conf' 'on node b, there is no user deploy'
    setfacl -b /var/lib/redis
    redis-cli CONFIG REWRITE
    install -D /etc/hostname /srv/one/fixed
    mkdir /srv/two
    chattr +i /srv/one/fixed
    "${cache[@]}" --with directory --set directory.data=/srv/one,/srv/two | says 'fixed has a flag' 'renames and hard links' 'is online'
    REDISCLI_AUTH=$(sed -n 's/^requirepass //p' /etc/redis/redis.conf) redis-cli -h 10.77.0.60 GET key | says newest
}

a_replicated_role_gets_a_node_and_an_address() {
    systemctl restart redis-server
    wolfpack role create redis-replicated web --address 10.77.0.62/24 --nodes a
    redis-cli -a secret SET key newest
    wolfpack role set web --nodes a,b --yes
    wolfpack role set web --address 10.77.0.63/24 --yes
    eventually move b
    wolfpack role set web --nodes b --yes
    redis-cli -a secret -h 10.77.0.63 GET key | says newest
}
