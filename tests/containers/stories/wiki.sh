#!/bin/bash
# The server of docs/existing-server.md before its move, and its client.

install_wiki() {
    cat > /etc/nginx/sites-available/default << 'END'
server {
    listen 80 default_server;
    root /var/lib/mediawiki;
    index index.php;
    location = /ping { fastcgi_param SCRIPT_NAME /ping; fastcgi_param SCRIPT_FILENAME /ping; fastcgi_param REQUEST_METHOD GET; fastcgi_pass unix:/run/php/php-fpm.sock; }
    location ~ \.php$ { include snippets/fastcgi-php.conf; fastcgi_read_timeout 300; fastcgi_pass unix:/run/php/php-fpm.sock; }
}
END
    echo 'ping.path = /ping' | tee -a /etc/php/*/fpm/pool.d/www.conf
    systemctl enable -q --now mariadb nginx
    systemctl restart 'php*-fpm.service'
    mariadb -e "CREATE DATABASE wiki; GRANT ALL ON wiki.* TO wiki@localhost IDENTIFIED BY 'swordfish'"
    php /var/lib/mediawiki/maintenance/install.php --confpath /etc/mediawiki --dbname wiki --dbuser wiki --dbpass swordfish \
        --scriptpath '' --server http://wiki --pass 'a long pass phrase' Wiki admin > /dev/null
    cat >> /etc/mediawiki/LocalSettings.php << 'END'
$wgEnableUploads = $wgGroupPermissions['*']['upload'] = $wgGroupPermissions['*']['noratelimit'] = $wgGroupPermissions['*']['apihighlimits'] = true;
$wgFileExtensions[] = 'txt';
$wgJobRunRate = 0;
END
    echo '*/5 * * * * www-data php /var/lib/mediawiki/maintenance/runJobs.php --conf /etc/mediawiki/LocalSettings.php' > /etc/cron.d/wiki
}

# Until the cluster has its address, the wiki is on node a.
ask() {
    local path=$1 server
    shift
    for server in 10.77.0.50 10.77.0.1; do
        curl -fs --connect-timeout 2 --keepalive-time 2 -m 120 "$@" "http://$server/$path" && return
    done
}

# Every third write is an upload, which has a file and a row.
put() {
    if (($1 % 3)); then
        ask 'api.php?format=json' -F action=edit -F "title=N$1" -F "text=$1" -F "token=+\\"
    else
        echo "$1" > /run/upload
        ask 'api.php?format=json' -F action=upload -F "filename=N$1.txt" -F ignorewarnings=1 -F file=@/run/upload -F "token=+\\"
    fi | grep -q '"Success"'
}

stored() {
    local all file
    all=$(ask 'api.php?format=json&action=query&list=allpages|allimages&aplimit=max&ailimit=max') && [[ $all = *'"allpages"'* ]] || return
    grep -oP '"title":"N\K[0-9]+' <<< "$all"
    grep -oP 'images/[^"]*' <<< "$all" | while read -r file; do ask "$file" || true; done
}
