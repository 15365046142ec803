- name: Check whether the factory is running
  ansible.builtin.command: vacnet machines --json
  register: vacnet_machines
  changed_when: false
  failed_when: false
  when: vacnet_before.rc >= 2

# Check on the host whether a restart is needed, because the changes of this run do not show that. The package may
# have restarted the factory already, or an earlier run may have been interrupted before the restart.

- name: Check whether the factory is older than the package   # the factory creates its socket when it starts
  ansible.builtin.shell: test /usr/lib/vacnet/environment -nt "${VACNET_SOCKET:-/run/vacnet/control.sock}"
  register: vacnet_is_older
  changed_when: false
  failed_when: false

- name: Check whether the new settings need a restart
  ansible.builtin.command: vacnet config check --json
  register: vacnet_checked
  changed_when: false

- name: Start or restart the factory
  ansible.builtin.shell: "{{ vacnet_restart }}"
  register: vacnet_started
  when: >-
    vacnet_is_older.rc == 0
    or vacnet_machines.rc | default(0) == 69
    or (vacnet_checked.stdout | from_json).restart | length > 0

- name: Wait for the factory to load the new settings
  ansible.builtin.wait_for:
    timeout: "{{ vacnet_pause_seconds }}"
  when: vacnet_written is changed or vacnet_copied is changed

- name: Wait until the host is healthy
  ansible.builtin.command: "{{ vacnet_health }}"
  register: vacnet_after
  changed_when: false
  failed_when: vacnet_after.rc > [vacnet_before.rc, 1] | min
  until: vacnet_after is not failed
  retries: "{{ (vacnet_patience_seconds / 2) | int }}"
  delay: 2
