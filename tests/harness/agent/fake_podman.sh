# Imitates the podman commands that an agent uses, and the OCI runtime.
#
# The state of containers is in $HOME/podman, a directory for each, and in $HOME/runtime, a file for
# each. The image "good" exists, "far" can be pulled, "bad" cannot run, and "deaf" never starts.
# Files in $HOME/podman, such as "offline", are flags with which a test causes errors.
#
# Tests make hundreds of calls, and a shell starts much faster than Python. `fake_rules` installs a
# program that sets $python, $module, $digest and $index, and then sources this file.

store=$HOME/podman
runtime=$HOME/runtime
library=docker.io/library

has() {
    test -e "$store/$1"
}

fail() {
    echo "Error: $1" >&2
    exit 125
}

inspect_image() {
    case $image_id in
        good | bad | deaf) ;;
        far) has pulled || exit 1 ;;
        *) exit 1 ;;
    esac
    echo "$image_id $library/$image_id:latest"
}

list_digests() {
    # As after a build on this machine, no registry has the main digest.
    printf 'sha256:%064d %s\n' 0 "$library/$name@$digest"
    if has indexed; then echo " $library/$name@$index"; fi
}

list_images() {
    tag=latest
    if has tagged; then tag=mine; fi
    containers=0
    if has used; then containers=1; fi
    entry='{"Id": "%s", "Names": ["%s"], "Containers": %d}'
    printf "[$entry" good "$library/good:$tag" $containers
    if has pulled; then printf ", $entry" far "$library/far:$tag" $containers; fi
    echo "]"
}

# Respond like podman 4.3, which takes credentials only from Docker's settings.
inspect_manifest() {
    if has private && ! test -e "${DOCKER_CONFIG:-$store}/config.json"; then
        fail "authentication required"
    fi
    if test "$named_digest" = "$digest" || ! has indexed; then
        fail "Treating single images as manifest lists is not implemented"
    fi
    if has throttled_manifest; then fail "too many requests"; fi
    echo '{"manifests": [{}]}'
}

pull() {
    if has offline; then fail "the registry is unreachable"; fi
    if test "$named_digest" = "$index" && has throttled_pull; then fail "too many requests"; fi
    case $image_id in
        good) ;;
        far) : > "$store/pulled" ;;
        *) fail "no such image anywhere" ;;
    esac
    echo "$image_id"
}

save() {
    if has damaged; then fail "file integrity checksum failed"; fi
    if has full; then fail "write /var/tmp/1: no space left on device"; fi
}

inspect_container() {
    if has uninspectable; then fail "database is locked"; fi
    has "$name" || fail "no such container $name"
    status=created
    started_at=0001-01-01T00:00:00Z
    if has "$name/started"; then
        status=running
        started_at=2026-01-01T00:00:00Z
    fi
    exit_code=0
    finished_at=0001-01-01T00:00:00Z
    if has "$name/exit"; then
        status=exited
        finished_at=$(date -u -r "$store/$name/exit" +%FT%T.%NZ)
        if has rebooted; then status=created; fi
        read -r exit_code < "$store/$name/exit"
    fi
    is_oom=false
    if has oom; then is_oom=true; fi
    read -r address < "$store/$name/address"
    read -r image < "$store/$name/image"
    printf '[{"State": {"Status": "%s", "StartedAt": "%s",' $status $started_at
    printf ' "FinishedAt": "%s",' "$finished_at"
    printf ' "ExitCode": %d, "OOMKilled": %s},' "$exit_code" $is_oom
    printf ' "NetworkSettings": {"IPAddress": "%s"},' "$address"
    printf ' "Image": "%s", "ImageName": "%s"}]\n' "$image" "$library/$image:latest"
}

# Signal the processes of the container, if there are any.
signal_all() {
    group=
    read -r group < "$runtime/$name"
    if test -n "$group"; then kill "-$1" "-$group" || true; fi
} 2> /dev/null

delete() {
    signal_all KILL
    rm -f "$runtime/$name"
}

remove() {
    # Like podman, this relies on its own record.
    if has "$name/started"; then delete; fi
    # The directory is only moved away, because the monitor may still write to it.
    mv "$store/$name" "$HOME/gone-$name-$$" 2> /dev/null || ! has "$name"
}

call=
for word; do call="${call:+$call, }\"$word\""; done
printf '%s\n' "$call" >> "$store/calls"

# Skip the global options.
while :; do
    case $1 in
        --root) shift 2 ;;
        --memory-profile=*)
            export PROFILE="${1#*=}"
            shift
            ;;
        --*) shift ;;
        *) break ;;
    esac
done
if has broken && test "$1" != run; then fail "podman is broken"; fi

# The container or the image is the last argument.
for name; do :; done
named_digest=${name##*@}
image_id=${name##*/}
image_id=${image_id%"@$index"}
image_id=${image_id%:latest}
image_id=${image_id%"@$digest"}

case "$* " in
    "run "* | "monitor "* | "ps "*) exec "$python" -I -S "$module" "$@" ;;
    "info "*json*)
        store=/proc # Syncing it takes no time.
        if [ -e "$HOME/podman/store_at_home" ]; then store=$HOME; fi
        printf '{"graphRoot": "%s", "imageCopyTmpDir": "%s"}' "$store" "$HOME"
        ;;
    "info "*)
        version=4.3.1
        if has version; then read -r version < "$store/version"; fi
        runtime=$HOME/fake
        if has default_runtime; then read -r runtime < "$store/default_runtime"; fi
        echo "$version $runtime"
        ;;
    "image inspect "*"{{.Digest}}"*) list_digests ;;
    "image inspect "* | "image exists "*) inspect_image ;;
    "images "*) list_images ;;
    "manifest "*) inspect_manifest ;;
    "pull "*) pull ;;
    "save "*) save ;;
    "untag "*) ;;
    "rmi "*) rm "$store/pulled" ;;
    "container exists "*) has "$name" ;;
    "container inspect "*) inspect_container ;;
    "kill "*) signal_all TERM ;;
    "pause "*) signal_all STOP ;;
    "unpause "*) signal_all CONT ;;
    "delete "*) delete ;;
    "rm "*) remove ;;
    *) fail "unknown command $1" ;;
esac
