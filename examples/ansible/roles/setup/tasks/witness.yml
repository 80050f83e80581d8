# A line is printed only once, so one that a failed run has left unused is replaced.
- name: Invite the cluster
  ansible.builtin.shell: |
    name={{ wolfpack_cluster | quote }}
    if wolfpack-witness status | grep -qxF "$name: no cluster has used its line yet"; then
      wolfpack-witness remove "$name"
    fi
    wolfpack-witness invite "$name" {{ wolfpack_invite_options | map('quote') | join(' ') }}
  delegate_to: "{{ wolfpack_witness_host }}"
  register: wolfpack_invitation
  failed_when: false
  no_log: true

- name: Report why there is no invitation
  ansible.builtin.fail:
    msg: "{{ wolfpack_invitation.stderr }}"
  when: wolfpack_invitation.rc | default(0) != 0
  any_errors_fatal: true
