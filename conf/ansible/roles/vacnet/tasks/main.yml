# These tasks run on one host at a time. Afterwards, `key.yml` runs on all hosts at once.

- name: Check the host's health before the change
  ansible.builtin.command: "{{ vacnet_health }}"
  register: vacnet_before
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install the package
  ansible.builtin.include_tasks: package.yml
  when: vacnet_package | length > 0

- name: Write the settings
  ansible.builtin.include_tasks: settings.yml
  # With --check, skip a host that has no vacnet yet, because there is nothing to compare with.
  when: not ansible_check_mode or vacnet_before.stdout | default('') | length > 0

- name: Apply the changes
  ansible.builtin.include_tasks: start.yml
  when: not ansible_check_mode
