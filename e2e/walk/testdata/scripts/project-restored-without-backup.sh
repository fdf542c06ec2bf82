#!/bin/bash
# A Compose project was deleted again before it had a backup. Its data returned from the trash into a namespace without labels,
# and `up` then advised another project name.
#
# To replay the steps with their checks:  make suite NAME=walk SCRIPT=FILE
# To run only the commands:               run FILE as root, in a copy of the directory that the failed walk has left.
# The commands alone write no rows, and leave the testbed for you to look at. The names of volumes and backups differ in each run.
testbed() { command wherry testbed "$@"; }
wherry() { testbed exec client -- wherry "$@"; }

#: cluster create apps=notes file-system=xfs members=1 nodes=2 spare-mib=0
testbed up --members 1 --nodes 2 --disk 1Gi --file-system xfs
testbed load image.tar
wherry -n kube-system patch configmap wherry -p '{"data": {"node-monitor-grace-period": "15s", "volume-snapshots": "true", "backup-schedule": "0 0 1 7 *", "backup-drill-schedule": "never"}}'
wherry compose -f notes/compose.yaml up -d --size 16Mi
wherry -n bystander apply -f bystander.yaml
wherry annotate namespace bystander wherry.dev/backup-schedule=never
wherry backup configure $PWD/repository --passphrase-file passphrase

#: round
#: cluster backup-all
wherry backup now
sleep 10

#: round
#: notes delete-namespace then=apply
wherry delete namespace notes
wherry compose -f notes/compose.yaml up -d --size 16Mi --empty
sleep 10

#: round
#: notes delete-namespace answer=1 then=restore-namespace
wherry delete namespace notes
wherry -n notes restore --yes
wherry -n notes restore --yes --to a75ed719
wherry label namespace notes compose.wherry.dev/project=notes
wherry compose -f notes/compose.yaml up -d --size 16Mi
sleep 10
