- name: Create the directories
  ansible.builtin.file:
    path: /etc/vacnet/{{ item }}
    state: directory
    mode: "0755"
  loop: [conf.d, files]

- name: Add the keys that are missing
  ansible.builtin.include_tasks: add_keys.yml
  when: vacnet_keys | length > 0 and not ansible_check_mode

- name: Copy the targets' programs
  ansible.builtin.copy:
    src: "{{ vacnet_files }}/"
    dest: /etc/vacnet/files/
    mode: preserve
  when: vacnet_files | length > 0

- name: Write the list of peers
  ansible.builtin.template:
    src: peers.toml.j2
    dest: /etc/vacnet/peers.toml
    mode: "0644"

- name: Create the file for the host's own settings
  ansible.builtin.copy:
    content: "# Settings for this host only. Settings in conf.d take precedence.\n"
    dest: /etc/vacnet/vacnet.toml
    mode: "0644"
    force: false

- name: Validate the new settings
  ansible.builtin.command:
    cmd: sh -e
    stdin: "{{ lookup('ansible.builtin.template', 'check.sh.j2') }}"
  changed_when: false
  check_mode: false

- name: Write the settings
  ansible.builtin.template:
    src: site.toml.j2
    dest: /etc/vacnet/conf.d/site.toml
    mode: "0600"   # user_data options may be passwords
  register: vacnet_written

- name: Copy the additional settings files
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: /etc/vacnet/conf.d/{{ item | basename }}
    mode: "0600"
  loop: "{{ vacnet_conf_files }}"
  register: vacnet_copied
