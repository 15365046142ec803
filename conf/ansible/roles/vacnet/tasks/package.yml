- name: Check which version is installed
  ansible.builtin.command: dpkg-query --show --showformat '${db:Status-Status} ${Version}' vacnet
  register: vacnet_installed
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install the requested version
  when: vacnet_installed.stdout != 'installed ' ~ (vacnet_package | basename).split('_')[1]
  block:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ vacnet_package }}"
        dest: /var/cache/vacnet.deb
        mode: "0644"

    - name: Install the package with apt-get
      # The module `apt` would omit the recommended packages, which provide the sandbox for processes.
      ansible.builtin.command: >-
        apt-get install --yes --allow-downgrades --option DPkg::Lock::Timeout=300 /var/cache/vacnet.deb
      environment:
        DEBIAN_FRONTEND: noninteractive
