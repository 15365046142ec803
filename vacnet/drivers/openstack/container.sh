# Runs one container in a server, reports to the factory, and powers the server off. Runs as root.
# container.py puts variables and functions before this text. Needs sh, GNU coreutils and findutils.

export LC_ALL=C DEBIAN_FRONTEND=noninteractive
log=$home/log private=$home/private
small=65 # KiB; smaller files are sent every round, others in the background
round_seconds=2 feature_seconds=6 slow_seconds=60 patience_seconds=900
log_bytes=4194304
stopping='' killed_at='' engine='' sender='' has_amd='' hides_errors='' pid=''
leaving='' signalled='' grace_ends_at='' is_of_age='' features_at=0 slow_at=0

say() { printf 'vacnet: %s\n' "$*" | tee -a "$log"; }
has() { command -v "$1" >/dev/null; }
tick() { read -r now _ </proc/uptime && now=${now%.*}; }
pause() { sleep "$1" & wait $!; } # a signal ends it
last_words() { tail -n 2 "$log" | tr '\n' ' ' | tail -c 500; }

# fail CODE TEXT: ends the machine with this shutdown message.
fail() {
    printf '%s\n' "$*" >"$home/failure"
    say "$*"
    exit 1
}

# patiently COMMAND...: repeats a command until it works or the time is up.
patiently() {
    tick
    until_at=$((now + patience_seconds))
    until "$@"; do
        tick
        [ "$now" -lt "$until_at" ] || return 1
        pause "$round_seconds"
    done
}

# thrice COMMAND...: for steps that need mirrors or registries.
thrice() {
    for seconds in 1 5 ''; do
        timeout 3600 "$@" >>"$log" 2>&1 && return
        [ -n "$seconds" ] && [ -z "$stopping" ] || return 1
        pause "$seconds"
    done
}

# --- the factory ----------------------------------------------------------------------------------

# With a pin, curl accepts only the factory's key. --insecure leaves out the authorities, and not that check.
http() {
    curl --silent --globoff --connect-timeout 10 --speed-limit 1 --speed-time 30 \
        ${pin:+--insecure --pinnedpubkey "$pin"} "$@"
}

# get PAGE FILE MODE: replaces a file in one step.
get() {
    http --fail --output "$home/new" "$base/$1" && chmod "$3" "$home/new" &&
        chown "$owner" "$home/new" && mv -f "$home/new" "$home/$2"
}

# get_features FOLDER KEY...
get_features() (
    folder=$1
    shift
    for key; do set -- "$@" "$base/$folder/$key" && shift; done
    cd "$home/$folder" && http --fail --fail-early --remote-name-all "$@"
)

get_token() { [ -z "$has_token" ] || get credentials/token credentials/token "$token_mode"; }

get_files() {
    # Keys have only letters, digits and underscores.
    get_features machinefeatures $machine_keys && get_features jobfeatures $job_keys && get_token &&
        { [ -z "$has_user_data" ] || get user-data user_data 755; }
}

get_changes() {
    get machinefeatures/shutdowntime machinefeatures/shutdowntime 644 &&
        get jobfeatures/shutdowntime_job jobfeatures/shutdowntime_job 644 && get_token
}

# See server_pages.py for the pages launch, request and booting.
get_launch() {
    status=$(http --header "@$private/claim" --output "$private/launch" --write-out '%{http_code}' "$base/launch") ||
        return 1
    [ "$status" != 410 ] || fail 500 "somebody else has fetched this server's variables from the factory"
    [ "$status" = 200 ]
}

confirm_launch() { http --fail --header "@$private/claim" --request DELETE "$base/launch"; }

# The factory withdraws a stop if the worker has found a job after all, so only a repeated one kills.
get_request() {
    request=$(http --fail "$base/request") || return
    [ -z "$request" ] || leaving=yes
    if [ "$request" != stop ]; then
        grace_ends_at=''
    elif [ -z "$grace_ends_at" ]; then
        tick
        grace_ends_at=$((now + grace_seconds))
    elif [ "$now" -ge "$grace_ends_at" ]; then
        say "killing the container"
        "$engine" kill "$name" >/dev/null 2>&1
    fi
    [ "${grace_ends_at:-$features_at}" -ge "$features_at" ] || features_at=$grace_ends_at # to ask again in time
}

report_age() { [ -z "$is_of_age" ] || { http --fail --request DELETE "$base/booting" && is_of_age=''; }; }

note_age() {
    [ -n "$fizzle_seconds" ] && [ "$now" -ge $((began_at + fizzle_seconds)) ] && fizzle_seconds='' is_of_age=yes
}

# put FILE NAME: fails only if another try may work.
put() {
    status=$(http --output /dev/null --write-out '%{http_code}' --upload-file "$1" "$base/joboutputs/$2")
    case $status in
    2??) ;;
    403 | 413 | 507) say "the factory refused $2 with status $status" ;;
    *) return 1 ;;
    esac
}

# send_outputs KIND TEST...: sends the regular files that pass find's TEST and have changed.
send_outputs() {
    work=$home/$1
    shift
    find "$home/joboutputs" -maxdepth 1 -type f ! -name '*[!A-Za-z0-9._+=@,-]*' \
        ! -name "$log_name" ! -name "$exit_name" "$@" -printf '%C@/%s/%f\n' >"$work.found"
    touch "$work.sent"
    grep -vxFf "$work.sent" "$work.found" >"$work.changed"
    grep -vxFf "$work.changed" "$work.found" >"$work.sent"
    while read -r line; do
        # A copy, because the container may change the file or replace it by a link at any time.
        rm -f "$work.copy"
        timeout 300 cp -P "$home/joboutputs/${line##*/}" "$work.copy" && [ ! -L "$work.copy" ] || continue
        put "$work.copy" "${line##*/}" || return 1
        printf '%s\n' "$line" >>"$work.sent"
    done <"$work.changed"
}

send_small() { send_outputs small -size "-${small}k"; }

send_large() {
    tail -c "$log_bytes" "$log" >"$home/log.end"
    [ "$(wc -c <"$log")" -lt $((4 * log_bytes)) ] || cat "$home/log.end" >"$log"
    sum=$(cksum <"$home/log.end")
    if [ "$sum" != "$(cat "$home/log.sent" 2>/dev/null)" ]; then
        put "$home/log.end" "$log_name" || return 1
        printf '%s\n' "$sum" >"$home/log.sent"
    fi
    send_outputs large ! -size "-${small}k" -size "-$((file_bytes_max + 1))c"
}

report() {
    { [ ! -s "$home/exit" ] || put "$home/exit" "$exit_name"; } && send_small &&
        { [ ! -s "$home/failure" ] || put "$home/failure" shutdown_message; } &&
        { [ -z "$sender" ] || wait "$sender" || :; } && send_large && report_age
}

finish() {
    trap '' TERM INT HUP
    has curl && patiently report || say "the factory cannot be told how the machine ended"
    poweroff || poweroff -f
}

# --- what the image may lack ----------------------------------------------------------------------

install_packages() {
    say "installing $*"
    if has apt-get; then
        thrice apt-get -q update
        thrice apt-get -qy -o DPkg::Lock::Timeout=600 install "$@"
    elif has dnf; then
        thrice dnf -qy install "$@"
    elif has yum; then
        thrice yum -qy install "$@"
    elif has zypper; then
        thrice zypper -qn install "$@"
    else
        say "the image has no apt-get, dnf, yum or zypper"
        return 1
    fi
}

find_engine() {
    for engine; do has "$engine" && return; done
    return 1
}

install_cvmfs() {
    releases=https://cvmrepo.s3.cern.ch/cvmrepo
    install_packages cvmfs && return
    if has apt-get; then
        thrice curl -fsSL -o "$home/cvmfs.deb" "$releases/apt/cvmfs-release-latest_all.deb" &&
            install_packages "$home/cvmfs.deb"
    else
        install_packages "$releases/yum/cvmfs-release-latest.noarch.rpm"
    fi && install_packages cvmfs
}

# Reading a repository mounts it, and keeps it mounted.
has_repositories() {
    for repository in $repositories; do
        timeout 120 ls "/cvmfs/$repository/" >/dev/null 2>&1 || return 1
    done
}

mount_repositories() {
    has_repositories && return
    has cvmfs_config || install_cvmfs || fail 500 "CernVM-FS cannot be installed in the server: $(last_words)"
    [ -e /etc/cvmfs/default.local ] || echo CVMFS_CLIENT_PROFILE=single >/etc/cvmfs/default.local
    cvmfs_config setup >>"$log" 2>&1
    has_repositories || fail 500 "/cvmfs/$repository is unavailable in the server"
}

# The server has only this container, so its user may open the GPUs, whoever that is.
prepare_gpus() {
    # NVIDIA's device files are created on first use, which that user is not allowed to do.
    { timeout 120 nvidia-smi; timeout 120 nvidia-modprobe -u -c0; } >/dev/null 2>&1
    [ -e /dev/kfd ] && [ ! -e /dev/nvidiactl ] || return 0
    has_amd=yes
    chmod a+rw /dev/kfd /dev/dri/renderD*
}

# --- the engines ----------------------------------------------------------------------------------

prepare_docker() {
    find_engine docker podman || { install_packages podman && find_engine podman; } ||
        { install_packages docker.io && find_engine docker; } ||
        fail 500 "the server has neither Docker nor Podman, and cannot install them: $(last_words)"
    case $("$engine" --version) in
    [Pp]odman*) engine=podman ;; # it may be installed under Docker's name
    *) docker version >/dev/null 2>&1 || systemctl start docker >>"$log" 2>&1 ;;
    esac
    user=$("$engine" image inspect --format '{{.Config.User}}' "$image" 2>/dev/null) || {
        thrice "$engine" pull --quiet "$image" || fail 700 "image $image cannot be pulled: $(last_words)"
        user=$("$engine" image inspect --format '{{.Config.User}}' "$image")
    }
    user=${container_user:-$user}
    case ${user%%:*} in
    '' | root) ;;
    *[!0-9]*) token_mode=644 ;;
    *) owner=${user%%:*} ;;
    esac
}

read_launch() {
    mkdir -m 700 "$private" && read -r claim </proc/sys/kernel/random/uuid &&
        printf 'X-Vacnet-Claim: %s\n' "$claim" >"$private/claim" || fail 500 "the server cannot write to $home"
    patiently get_launch || fail 700 "the server cannot get its variables from the factory"
    . "$private/launch"
    patiently confirm_launch
}

# The engine quotes the program and the directory, which may have been made from secret variables.
hide_errors() {
    [ -n "$hides_errors" ] || return 0
    why=''
    echo "check command and working_directory" >"$log"
}

set_up_docker() {
    "create_$engine" >/dev/null 2>>"$log" ||
        { hide_errors && fail 500 "$engine cannot create the container: $(last_words)"; }
}

start_docker() { exec "$engine" start --attach "$name"; }

stop_docker() {
    if [ -n "$one_signal" ]; then
        leaving=yes
        { sleep "$grace_seconds" && "$engine" kill "$name"; } >/dev/null 2>&1 &
    else
        "$engine" stop -t "$grace_seconds" "$name" >/dev/null 2>&1 &
    fi
}

# Sets the container's first process and its signal, once it has started.
find_process() {
    [ -z "$pid" ] || return 0
    found=$("$engine" inspect --format '{{.State.Pid}} {{.Config.StopSignal}}' "$name" 2>/dev/null)
    case $found in
    [1-9]*) pid=${found%% *} signal=${found#* } ;;
    *) return 1 ;;
    esac
}

# The one signal. cloud-init needs Python, so most servers can look for the worker as a host does.
signal_worker() {
    if python3 -I "$home/leave.pyz" 2>/dev/null; then
        exec python3 -I "$home/leave.pyz" "$pid" "$signal" "$safe_moment"
    fi
    say "the server lacks Python 3.9 or Linux 5.3, so the container's first process gets the signal"
    [ "$now" -ge $((began_at + 10)) ] || sleep $((began_at + 10 - now)) # to set its handler
    "$engine" kill --signal "${signal:-TERM}" "$name" >/dev/null
}

end_docker() {
    "$engine" inspect --format '{{.State.Status}} {{.State.ExitCode}} {{.State.OOMKilled}} {{.State.Error}}' \
        "$name" >"$home/state" 2>>"$log" || return 0
    read -r state engine_code out_of_memory why <"$home/state"
    case $state in
    created | configured) hide_errors && fail 500 "$engine cannot start the container: ${why:-$(last_words)}" ;;
    running) fail 700 "$engine lost contact with the container: $(last_words)" ;;
    esac
    code=$engine_code
    [ "$out_of_memory" != true ] || [ "$code" = 0 ] || code="$code $memory_bytes"
}

prepare_apptainer() {
    find_engine apptainer singularity || {
        has apt-get || install_packages epel-release
        install_packages apptainer || install_packages singularity-container
        find_engine apptainer singularity
    } || fail 500 "the server has no Apptainer, and cannot install it: $(last_words)"
    case $image in
    *://*) thrice "$engine" pull --force --disable-cache "$home/image.sif" "$image" ||
        fail 700 "image $image cannot be pulled: $(last_words)" ;;
    /*) [ -e "$image" ] || fail 500 "image $image is not in the server" ;;
    *) fail 500 "image $image is a file of the factory, which servers cannot get; set root_image to a URL" ;;
    esac
    owner=$(id -u nobody)
}

set_up_apptainer() { chmod 711 "$home"; }

start_apptainer() {
    run_apptainer setpriv --reuid "$owner" --regid "$(id -g nobody)" --clear-groups "$(command -v "$engine")"
}

stop_apptainer() { kill "$container"; }

end_apptainer() {
    [ "$code" != 255 ] || ! tail -n 1 "$log" | grep -q FATAL: ||
        fail 700 "$engine cannot start the container: $(last_words)"
}

# --- the machine's life ---------------------------------------------------------------------------

# As a service, this gets SIGTERM when the cloud asks the server to stop, while the network still works.
become_service() {
    [ -d /run/systemd/system ] && has systemctl && install -m 600 "$0" "$home/run" || return 1
    cat >/etc/systemd/system/vacnet-container.service <<UNIT
[Unit]
Wants=network-online.target
After=network-online.target docker.service containerd.service autofs.service

[Service]
ExecStart=/bin/sh $home/run service
ExecStopPost=-/bin/systemctl --no-block poweroff
KillMode=mixed
OOMPolicy=continue
TimeoutStopSec=$((grace_seconds + 120))
StandardOutput=journal+console

[Install]
WantedBy=multi-user.target
UNIT
    systemctl --quiet --no-reload enable vacnet-container && systemctl --no-block start vacnet-container
}

watch() {
    while kill -0 "$container" 2>/dev/null; do
        tick
        if [ "$now" -ge "$ends_at" ]; then # even if the factory is gone
            [ -n "$outlives_deadline" ] && leaving=yes || stopping=yes
        fi
        if [ -n "$stopping" ] && [ -z "$killed_at" ]; then
            say "stopping the container"
            killed_at=$((now + grace_seconds + 5))
            "stop_$model"
        fi
        if [ -n "$leaving" ] && [ -z "$signalled" ] && find_process; then
            say "asking the worker to leave"
            signalled=yes
            signal_worker 2>>"$log" &
        fi
        [ -z "$killed_at" ] || [ "$now" -lt "$killed_at" ] || kill -9 "$container"
        send_small
        if [ "$now" -ge "$features_at" ] && [ -z "$stopping" ]; then
            features_at=$((now + feature_seconds))
            get_changes
            [ -z "$one_signal" ] || get_request
            [ -z "$leaving" ] || [ -n "$signalled" ] || ! find_process || continue
        fi
        note_age
        report_age
        if [ "$now" -ge "$slow_at" ] && ! kill -0 "$sender" 2>/dev/null &&
            { [ -z "$hides_errors" ] || find_process; }; then
            slow_at=$((now + slow_seconds))
            { send_large; has_repositories; } &
            sender=$!
        fi
        pause "$round_seconds"
    done
}

umask 022
mkdir -p "$home" && chmod 700 "$home"
[ "${1-}" != service ] && become_service && exit
trap finish EXIT
trap 'stopping=yes' TERM INT HUP
mkdir "$home/began" 2>/dev/null || {
    [ -s "$home/exit" ] || [ -s "$home/failure" ] || fail 700 "the server was restarted"
    exit
}
tick
ends_at=$((now + life_seconds)) owner=0 token_mode=600
has curl || install_packages curl || fail 500 "the server has no curl, and cannot install it"
make_folders || fail 500 "the server cannot write to $home"
mount_repositories
[ -z "$has_gpus" ] || prepare_gpus
"prepare_$model"
patiently get_files || fail 700 "the server cannot get its files from the factory"
[ -z "$has_launch" ] || read_launch
"set_up_$model"
rm -rf "$private"
[ -z "$one_signal" ] || get_request
[ -z "$stopping$leaving" ] || fail 100 "stopped before the container started"
tick
began_at=$now
"start_$model" </dev/null >>"$log" 2>&1 &
container=$!
watch
wait "$container"
code=$?
note_age
"end_$model"
printf '%s\n' "$code" >"$home/exit"
