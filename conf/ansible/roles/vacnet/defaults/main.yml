# The Debian package to run, a file on the machine with the playbook; an older one is a downgrade.
# Empty: what is installed stays.
vacnet_package: ""

# Settings by section and key, as in the documents, for all hosts and for one: the host's take precedence.
# They become /etc/vacnet/conf.d/site.toml; other files there, and vacnet.toml, are left alone.
vacnet_settings: {}
vacnet_host_settings: {}

# A directory on the machine with the playbook; what is in it goes to /etc/vacnet/files. Empty: nothing does.
vacnet_files: ""

# The same for /etc/vacnet/conf.d: its *.toml files are checked and copied. Name none of them site.toml.
vacnet_conf_d: ""

# Hosts that each factory greets: a few are enough, for they tell it the others.
vacnet_peers: "{{ groups['vacnet'][:3] }}"

# Lines of the key file, such as "member 6b1f...". The first is used to send; keys that are not listed are
# dropped. Keep them in a file of ansible-vault. Empty: keys are left alone.
vacnet_keys: []

# Starts the factory, or starts it again: a line of shell. Its machines go on.
vacnet_restart: systemctl enable --quiet vacnet && systemctl restart vacnet

# Tells by its exit code how a host is: 0 is well, and so is 1 (a warning) if it was 1 before the change.
# A high load has other causes than the change. A factory that settles starts no machines yet: the next host waits.
vacnet_health: vacnet health --level overload=ok --level settling=critical

# After an edit, a host is first judged after so long: its factory reads it within two seconds.
vacnet_pause_seconds: 5

# A host that is not well after so long stops the playbook.
vacnet_patience_seconds: 120
