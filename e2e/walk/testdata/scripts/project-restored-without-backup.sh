#!/bin/bash
# A Compose project's data returned from the trash into a namespace without labels. `up` then advised another project name.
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
#: notes delete-namespace then=restore-namespace
wherry delete namespace notes
wherry -n notes restore --yes
wherry label namespace notes compose.wherry.dev/project=notes
wherry compose -f notes/compose.yaml up -d --size 16Mi
sleep 10
