# Changes the key. Each step finishes on all hosts before the next step begins, so any two hosts always share a key.

- name: Rotate the key
  when: vacnet_keys | length > 0 and not ansible_check_mode
  any_errors_fatal: true
  vars:
    vacnet_wanted: "{{ (vacnet_added.stdout | from_json).key.split(', ') }}"
    vacnet_had: "{{ (vacnet_ring.stdout | from_json)['keys'] | map(attribute='id') }}"
    vacnet_away: >-
      {{ groups['vacnet'] | map('extract', hostvars) | rejectattr('vacnet_ring', 'defined')
      | map(attribute='inventory_hostname') }}
  block:
    - name: Add the keys that are missing
      ansible.builtin.include_tasks: add_keys.yml

    - name: Wait until the factory has loaded the keys
      ansible.builtin.command: vacnet key list --json
      register: vacnet_ring
      changed_when: false
      until: >-
        vacnet_wanted | difference((vacnet_ring.stdout | from_json)['keys']
        | selectattr('loaded') | map(attribute='id')) | length == 0
      retries: 15
      delay: 1

    - name: Report why the key is not rotated
      ansible.builtin.debug:
        msg: "The old key stays in use until all hosts have the new key. Unreachable: {{ vacnet_away | join(', ') }}"
      when: vacnet_away | length > 0 and vacnet_had != vacnet_wanted

    - name: Switch to the first key
      ansible.builtin.command: vacnet key use {{ vacnet_wanted[0] }} --json
      register: vacnet_used
      changed_when: (vacnet_used.stdout | from_json).changed
      when: vacnet_away | length == 0

    - name: Remove the keys that are not listed
      ansible.builtin.command: vacnet key drop {{ item }}
      loop: "{{ vacnet_had | difference(vacnet_wanted) }}"
      register: vacnet_dropped
      changed_when: true
      until: vacnet_dropped.rc == 0   # vacnet refuses to drop a key until all hosts send with another key
      retries: 20
      delay: 3
      when: vacnet_away | length == 0
