wolfpack_node_hosts: "{{ groups['wolfpack_nodes'] }}"
wolfpack_witness_host: "{{ groups['wolfpack_witness'] | default([]) | first | default('') }}"
wolfpack_witness_place: ""
wolfpack_invite_options: []
wolfpack_packages: ""
