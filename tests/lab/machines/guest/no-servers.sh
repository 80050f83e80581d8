#!/bin/sh
# Runs in the image with the packages of all roles. Scenarios start the servers that they need.
for unit in cups dovecot epmd haproxy kea mariadb named netavark nginx nmbd podman postfix postgresql rabbitmq redis samba smbd ssh tgt valkey logrotate; do
    rm -f /etc/systemd/system/*.wants/"$unit"*
done
