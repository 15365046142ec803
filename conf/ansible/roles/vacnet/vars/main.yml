# The settings files in vacnet_conf_d. The list is empty if that directory does not exist.
vacnet_conf_files: >-
  {{ query('ansible.builtin.fileglob', vacnet_conf_d + '/*.toml') | sort if vacnet_conf_d is directory else [] }}
