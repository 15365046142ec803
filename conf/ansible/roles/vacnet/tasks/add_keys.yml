# The keys are passed through stdin, and never appear in the output. The command prints only their IDs.

- name: Add the keys to the key file
  ansible.builtin.command:
    cmd: vacnet key add - --file /etc/vacnet/space.key --json
    stdin: "{{ vacnet_keys | join('\n') }}"
  register: vacnet_added
  changed_when: vacnet_added.rc == 0 and (vacnet_added.stdout | from_json).changed
  failed_when: false
  no_log: true

- name: Report invalid keys
  ansible.builtin.fail:
    msg: "{{ vacnet_added.stderr }}"
  when: vacnet_added.rc != 0
