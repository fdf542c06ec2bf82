# shellcheck shell=sh
if [ "$1" = remove ]; then
	deactivate /usr/bin/noded
	# Only noded can tell the node's files from the data of claims. dpkg does not say
	# whether a purge will follow, and deletes the programs before it.
	if [ -d "$(node_dir)" ]; then
		install -D /usr/bin/noded /usr/lib/wherry/noded
	fi
fi
