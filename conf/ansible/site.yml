# Installs and configures vacnet on all hosts, as described in group_vars/vacnet.

- name: Find out which hosts are up
  hosts: vacnet
  gather_facts: false
  tasks:
    - name: Reach the host   # a host that is down is reported, and skipped in the following plays
      ansible.builtin.ping:

- name: Change one host after the other, and stop at the first that is not well
  hosts: vacnet
  serial: 1
  gather_facts: false
  become: true
  roles:
    - vacnet

- name: Change the key, each step on all hosts before the next
  hosts: vacnet
  gather_facts: false
  become: true
  tasks:
    - name: Use the first key and drop those that are not listed
      ansible.builtin.import_role:
        name: vacnet
        tasks_from: key
