# The Debian package to install, as a path on the computer that runs the playbook. An older package downgrades vacnet.
# If this is empty, the installed version is kept.
vacnet_package: ""

# vacnet's settings, by section and key as in the manual. vacnet_settings is for all hosts. vacnet_host_settings is for a
# single host, and takes precedence. The playbook writes both to /etc/vacnet/conf.d/site.toml. It does not change
# vacnet.toml, or files that you have put into conf.d on a host.
vacnet_settings: {}
vacnet_host_settings: {}

# A directory on the computer that runs the playbook. Its contents are copied to /etc/vacnet/files.
# If this is empty, nothing is copied.
vacnet_files: ""

# A directory whose *.toml files are checked and then copied to /etc/vacnet/conf.d. Do not call any of them site.toml.
vacnet_conf_d: ""

# The hosts that vacnet contacts when it starts. A few are enough, because it learns about the other hosts from them.
vacnet_peers: "{{ groups['vacnet'][:3] }}"

# The lines of the key file, such as "member 6b1f...". Hosts send their messages with the first key. Keys that are not
# listed here are removed. Store this variable in a file that is encrypted with ansible-vault.
# If the list is empty, the playbook does not change the keys.
vacnet_keys: []

# The shell command that starts or restarts the vacnet service. Workers keep running during a restart.
vacnet_restart: systemctl enable --quiet vacnet && systemctl restart vacnet

# The health check after a change. Exit code 0 means healthy. Exit code 1 (a warning) is accepted if the host was not
# healthy before the change either. A high load is ignored, because the change has not caused it. A host that is still
# settling after its start runs no new workers yet, so the playbook waits before it changes the next host.
vacnet_health: vacnet health --level overload=ok --level settling=critical

# How long to wait after a change of the settings before the first health check. vacnet reads an edit within two seconds.
vacnet_pause_seconds: 5

# The playbook stops if a host is still unhealthy after this many seconds.
vacnet_patience_seconds: 120
