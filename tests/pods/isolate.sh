#!/usr/bin/env bash
# isolate.sh NAME LIST ARGUMENTS_OF_UNSHARE…
#
# Runs a command in new cgroups, and adds them to the file LIST. They are below the present ones, whose limits still hold.
set -euo pipefail
name=$1 list=$2
shift 2
while IFS=: read -r _ controllers path; do
    hierarchy=${controllers#name=}
    parent=/sys/fs/cgroup/${hierarchy:-unified}$path
    [[ -d $parent ]] || continue
    echo "$parent/$name" >>"$list"
    mkdir "$parent/$name"
    if [[ $controllers == cpuset ]]; then
        for file in cpuset.{cpus,mems}; do cat "$parent/$file" >"$parent/$name/$file"; done
    fi
    echo $$ >"$parent/$name/cgroup.procs"
done <<<"$(cat /proc/self/cgroup)"
exec unshare --mount --uts --cgroup "$@"
