- name: Make the directories
  ansible.builtin.file:
    path: /etc/vacnet/{{ item }}
    state: directory
    mode: "0755"
  loop: [conf.d, files]

- name: Add the keys that are missing
  ansible.builtin.include_tasks: add_keys.yml
  when: vacnet_keys | length > 0 and not ansible_check_mode

- name: Copy the programs of targets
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

- name: Have a file for what is set on the host itself
  ansible.builtin.copy:
    content: "# Settings of this host alone. Those in conf.d take precedence.\n"
    dest: /etc/vacnet/vacnet.toml
    mode: "0644"
    force: false

- name: Check the settings that would be written
  ansible.builtin.command:
    cmd: "{{ vacnet_check }} site.toml /dev/stdin"
    stdin: "{{ lookup('ansible.builtin.template', 'site.toml.j2') }}"
  changed_when: false
  check_mode: false
  when: ansible_check_mode   # which does without `validate`

- name: Write the settings
  ansible.builtin.template:
    src: site.toml.j2
    dest: /etc/vacnet/conf.d/site.toml
    mode: "0600"   # user_data options may be passwords
    validate: "{{ vacnet_check }} site.toml %s"
  register: vacnet_written

- name: Copy further settings files
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: /etc/vacnet/conf.d/{{ item | basename }}
    mode: "0600"
    validate: "{{ vacnet_check }} {{ item | basename | quote }} %s"
  loop: "{{ query('ansible.builtin.fileglob', vacnet_conf_d + '/*.toml') | sort if vacnet_conf_d is directory else [] }}"
  register: vacnet_copied
