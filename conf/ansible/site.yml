# Installs and configures vacnet on all hosts, as described in group_vars/vacnet.

- name: Find out which hosts are up
  hosts: vacnet
  gather_facts: false
  tasks:
    - name: Connect to the host   # a host that is down is reported, and skipped in the following plays
      ansible.builtin.ping:

- name: Update one host at a time, and stop at the first unhealthy host
  hosts: vacnet
  serial: 1
  gather_facts: false
  become: true
  roles:
    - vacnet

- name: Rotate the key, finishing each step on all hosts before the next
  hosts: vacnet
  gather_facts: false
  become: true
  tasks:
    - name: Switch to the first key, and remove unlisted keys
      ansible.builtin.import_role:
        name: vacnet
        tasks_from: key
