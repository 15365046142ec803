Name: vacnet
Version: @VERSION@
Release: 1
Summary: @SUMMARY@
License: BSD-2-Clause
Requires: /usr/bin/python3.12
Requires: systemd
Recommends: bubblewrap
Suggests: slirp4netns, iptables, (docker-ce or moby-engine)
# Wheels for several Pythons would ask for each of them.
AutoReqProv: no
%global debug_package %{nil}
%global __os_install_post %{nil}

%install
cp -a %{tree}/. %{buildroot}
mkdir -p %{buildroot}/usr/share/zsh/site-functions
mv %{buildroot}/usr/share/zsh/vendor-completions/_vacnet %{buildroot}/usr/share/zsh/site-functions

%files
%defattr(-, root, root)
# Settings, key and record belong to no package: they stay when it is removed.
%dir /etc/vacnet
%config(noreplace) /etc/containers/containers.conf.d/10-vacnet.conf
/usr/bin/vacnet
/usr/lib/vacnet
/usr/lib/systemd/system/vacnet.service
/usr/lib/systemd/system/vacnet-cloud.service
/usr/lib/systemd/system/vacnet-shutdown.service
/usr/lib/systemd/system/vacnet-delivery@.service
/usr/lib/systemd/system/*.d
/usr/lib/sysusers.d/vacnet.conf
/usr/lib/sysctl.d/60-vacnet.conf
/usr/share/bash-completion/completions/vacnet
%doc /usr/share/doc/vacnet
/usr/share/fish/vendor_completions.d/vacnet.fish
%doc /usr/share/man/man1/vacnet*
/usr/share/zsh/site-functions/_vacnet

%post
/usr/lib/vacnet/setup install

%preun
if [ "$1" = 0 ]; then  # removed, and not upgraded
    /usr/lib/vacnet/setup remove
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl --system daemon-reload
fi
