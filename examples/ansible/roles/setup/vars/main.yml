wolfpack_package: "{{ 'wolfpack' if inventory_hostname in wolfpack_node_hosts else 'wolfpack-witness' }}"
wolfpack_reached: "{{ wolfpack_node_hosts | select('in', ansible_play_hosts) | list }}"
wolfpack_members: >-
  {{ wolfpack_reached | map('extract', hostvars) | selectattr('wolfpack_found.member')
     | map(attribute='inventory_hostname') | list }}
wolfpack_first: "{{ (wolfpack_members + wolfpack_node_hosts) | first }}"
