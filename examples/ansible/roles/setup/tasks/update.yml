- name: Read the state of the nodes
  wolfpack.cluster.info:
  register: wolfpack_found

- name: Refresh the list of packages
  ansible.builtin.command: apt-get -q update --error-on=any
  changed_when: false

- name: Look for new packages
  ansible.builtin.command: apt-get --simulate --with-new-pkgs upgrade
  register: wolfpack_upgrades
  changed_when: false
  check_mode: false

- name: Update one node after the other
  wolfpack.cluster.update:
    nodes: ["{{ wolfpack_found.node }}"]
    reboot: "{{ wolfpack_reboot | default(omit) }}"
  delegate_to: "{{ wolfpack_node_hosts | reject('eq', inventory_hostname) | first }}"
  when: wolfpack_upgrades.stdout is search('(?m)^Inst ')
  throttle: 1
  any_errors_fatal: true
