# The packager stages the files, and fills in the words between at signs. No macro of a distribution is used, so any
# distribution can build it.

# The files are final, and two builds must be equal.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost
%global _binary_payload w@GZIP_LEVEL@.gzdio
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: villein
Version: @VERSION@
Release: 1
Summary: @SUMMARY@
License: MIT OR Apache-2.0
AutoReqProv: no
Requires: glibc >= 2.28
Requires(pre): /usr/sbin/useradd

%description
@DESCRIPTION@

%install
mkdir -p '%{buildroot}'
cp -a '%{_sourcedir}/.' '%{buildroot}'

%files
%defattr(-,root,root,-)
/usr/bin/villein
%dir %attr(0750,root,villein) /etc/villein
%config(noreplace) /etc/villein/agent.json
%config(noreplace) /etc/ufw/applications.d/villein
/usr/lib/firewalld/services/villein.xml
/usr/lib/systemd/system/*
/usr/lib/villein
/usr/share/villein
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/villein
%doc /usr/share/man/man1/*

%pre
getent group villein >/dev/null || groupadd --system villein
getent passwd villein >/dev/null ||
    useradd --system --gid villein --no-create-home --home-dir /var/lib/villein --shell /usr/sbin/nologin villein

%post
[ -e /var/lib/villein ] || mkdir -m 0700 /var/lib/villein
if [ "$1" = 1 ]; then
    systemctl --quiet enable villein.service villein-drain.service || true
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    if [ "$1" = 1 ]; then
        systemctl start villein.service || true
        # The unit waits for the boot to finish, and the boot may be waiting for this installation.
        systemctl --no-block start villein-drain.service || true
    else
        systemctl try-restart villein.service || true
    fi
fi
if [ "$1" = 1 ]; then
    cat <<'END'
Villein is installed. To form a cluster, open port 7946 (TCP and UDP) between
your hosts. Then run 'villein init' on one host, and
'villein join -token-file=-' on the others.
See /usr/share/doc/villein/docs/getting-started/form-a-cluster.md
END
fi

%preun
if [ "$1" = 0 ]; then
    [ ! -d /run/systemd/system ] || systemctl stop villein-drain.service villein.service
    systemctl --quiet disable villein.service villein-drain.service || true
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true
