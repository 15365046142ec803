# Variables for all hosts. The file roles/vacnet/defaults/main.yml explains all variables.

# The Debian package to install. Build it with `make deb`. To upgrade vacnet, enter a newer package here.
# vacnet_package: vacnet_0.5.0+1_amd64.deb

# The directory with the targets' programs. Put each target's files into a subdirectory with the target's name.
vacnet_files: "{{ playbook_dir }}/files"
# The directory with further settings files, such as the ones that `vacnet config example NAME --to .` writes.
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
