# shellcheck shell=sh
# Precedes refuse-running-nodes.sh, and skips it unless this revision is of another cluster. $2 and
# $3 are its cluster ID and data directory. The environment has the installed node.toml files.

installed() { env | sed -n "s/^$1 = \"\(.*\)\"$/\1/p" | head -n 1; }
cluster_id=$(installed id | tr A-F a-f)
data_dir=$(installed data_dir)
if [ -z "$cluster_id" ] || [ "$cluster_id $data_dir" = "$2 $3" ]; then exit 0; fi
echo "The installed cluster is $cluster_id in $data_dir, but this revision has $2 in $3."
