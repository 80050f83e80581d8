- name: Read the state of the machines
  wolfpack.cluster.info:
  register: wolfpack_found

- name: Check that no second cluster would be created
  ansible.builtin.assert:
    that: wolfpack_members | length > 0 or wolfpack_reached == wolfpack_node_hosts
    fail_msg: No node in this play is a member, but one of the others may be. Run it on all of {{ wolfpack_node_hosts }}
    quiet: true
  run_once: true

- name: Check that two nodes have a witness
  ansible.builtin.assert:
    that: wolfpack_node_hosts | length != 2 or (wolfpack_witness_host ~ wolfpack_witness_place) != ''
    fail_msg: Two nodes need a machine in the group wolfpack_witness, or a disk or share as wolfpack_witness_place
    quiet: true
  run_once: true

# An installed package is left to the rolling update.
- name: Install the package
  ansible.builtin.import_tasks: package.yml
  when:
    - inventory_hostname in wolfpack_node_hosts + [wolfpack_witness_host]
    - wolfpack_package not in wolfpack_found.installed

- name: Prepare the witness
  ansible.builtin.include_tasks: witness.yml
  when: inventory_hostname == wolfpack_first and not wolfpack_found.member and wolfpack_witness_host != ''

- name: Create the cluster
  wolfpack.cluster.cluster:
    name: "{{ wolfpack_cluster }}"
    node: "{{ wolfpack_node | default(omit) }}"
    witness: >-
      {{ wolfpack_invitation.stdout | default('') | regex_search('wolfpack-witness1-\S+')
         | default(wolfpack_witness_place, true) | default(omit, true) }}
    majority: "{{ wolfpack_node_hosts | length > 2 }}"
    networks: "{{ wolfpack_networks | default(omit) }}"
    settings: "{{ wolfpack_settings | default(omit) }}"
  when: inventory_hostname in wolfpack_members + [wolfpack_first]
  any_errors_fatal: true

- name: Add the other nodes
  when: inventory_hostname in wolfpack_node_hosts | difference(wolfpack_members + [wolfpack_first])
  throttle: 1
  block:
    - name: Create a token
      ansible.builtin.command: wolfpack --json node token
      delegate_to: "{{ wolfpack_first }}"
      register: wolfpack_join_token
      failed_when: false
      no_log: true

    - name: Report why there is no token
      ansible.builtin.fail:
        msg: "{{ wolfpack_join_token.stdout }}"
      when: wolfpack_join_token.rc | default(0) != 0

    - name: Join
      wolfpack.cluster.join:
        token: "{{ 'not made in check mode' if ansible_check_mode else (wolfpack_join_token.stdout | from_json).token }}"
        node: "{{ wolfpack_node | default(omit) }}"
        networks: "{{ wolfpack_networks | default([]) | select('search', '=') | list }}"
