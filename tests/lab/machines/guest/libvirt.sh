#!/bin/sh
# Lets libvirt work in a container.
printf '%s\n' 'security_driver="none"' remember_owner=0 'cgroup_controllers=[]' 'namespaces=[]' \
    max_core=0 >> /etc/libvirt/qemu.conf
echo 'host_uuid_source="machine-id"' >> /etc/libvirt/libvirtd.conf
