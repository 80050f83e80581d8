- name: Install the package from the machine's sources
  ansible.builtin.package:
    name: "{{ wolfpack_package }}"
  when: wolfpack_packages == ''

- name: Install the package from a file
  when: wolfpack_packages != ''
  vars:
    wolfpack_pattern: "{{ wolfpack_packages }}/{{ wolfpack_package }}_*_{{ wolfpack_architecture.stdout }}.deb"
    wolfpack_copy: /root/{{ wolfpack_package }}.deb
  block:
    - name: Read the architecture
      ansible.builtin.command: dpkg --print-architecture
      register: wolfpack_architecture
      changed_when: false
      check_mode: false

    - name: Check that there is one file
      ansible.builtin.assert:
        that: query('fileglob', wolfpack_pattern) | length == 1
        fail_msg: Expected exactly one file {{ wolfpack_pattern }}
        quiet: true

    - name: Copy the file
      ansible.builtin.copy:
        src: "{{ query('fileglob', wolfpack_pattern) | first }}"
        dest: "{{ wolfpack_copy }}"
        mode: "0644"

    - name: Install the file
      ansible.builtin.apt:
        deb: "{{ wolfpack_copy }}"
      when: not ansible_check_mode
