# What the hosts of the space have in common. roles/vacnet/defaults/main.yml explains all variables.

# Another package here is an upgrade. `make deb` makes one.
# vacnet_package: vacnet_0.5.0+1_amd64.deb

# The programs of targets, each in a folder with the target's name.
vacnet_files: "{{ playbook_dir }}/files"
# More settings, such as those that `vacnet config example NAME --to .` writes.
vacnet_conf_d: "{{ playbook_dir }}/conf.d"

vacnet_settings:
  space:
    name: vac.example.org
  targets:
    hello:
      target_share: 1
      machine_model: process
      user_data: hello.sh
      fizzle_seconds: 10
  runtimes:
    process:
      process_user: vacpayload
