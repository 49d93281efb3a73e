# The RPM package. build.sh defines `package_version`, and `package_root` with the files.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: trireme
Version: %{package_version}
Release: 1
Summary: Kubernetes-compatible control plane in one program
License: Apache-2.0
Recommends: (containerd or containerd.io)

%description
Server, node agent and command line. After the installation, run
"trireme install server --cluster-init" to create a cluster.

%install
cp --archive --link %{package_root}/. %{buildroot}/

# Never restarts a service: if several servers are updated at the same time, the cluster would lose its quorum.
%post
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    for service in trireme-server trireme-agent; do
        if [ "$1" -gt 1 ] && systemctl is-active --quiet "$service"; then
            echo "$service still runs the old version. To update the cluster, run: trireme cluster upgrade /usr/bin/trireme"
        fi
    done
fi

# Stops the services when the package is removed, but not for an update.
%preun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now trireme-server trireme-agent || true
fi

%postun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%files
/usr/bin/trireme
/usr/lib/systemd/system/*.service
/usr/share/bash-completion/completions/trireme
/usr/share/fish/vendor_completions.d/trireme.fish
/usr/share/zsh/site-functions/_trireme
%doc /usr/share/man/man1/*
%doc /usr/share/doc/trireme
