#!/bin/bash
# Each apply of a manifest with the former size wrote the grown claim and its volume, so the cluster never came to rest.
#
# To replay the steps with their checks:  make suite NAME=walk SCRIPT=FILE
# To run only the commands:               run FILE as root, in a copy of the directory that the failed walk has left.
# The commands alone write no rows, and leave the testbed for you to look at. The names of volumes and backups differ in each run.
testbed() { command wherry testbed "$@"; }
wherry() { testbed exec client -- wherry "$@"; }

#: cluster create apps=wiki file-system=xfs members=1 nodes=2 spare-mib=0
testbed up --members 1 --nodes 2 --disk 1Gi --file-system xfs
testbed load image.tar
wherry -n kube-system patch configmap wherry -p '{"data": {"node-monitor-grace-period": "15s", "volume-snapshots": "true", "backup-schedule": "0 0 1 6 *", "backup-drill-schedule": "never"}}'
wherry -n wiki apply -f wiki.yaml
wherry -n bystander apply -f bystander.yaml
wherry annotate namespace bystander wherry.dev/backup-schedule=never
while sleep 4 && kill -0 $$; do wherry -n wiki apply -f wiki.yaml; done >/dev/null 2>&1 & disown
wherry backup configure $PWD/repository --passphrase-file passphrase

#: round
#: wiki grow claim=pages fits=yes
wherry -n wiki patch pvc/pages -p '{"spec": {"resources": {"requests": {"storage": "20Mi"}}}}'
wherry -n wiki scale deployment/wiki --replicas 0
wherry -n wiki wait pods --all --for delete --timeout 20s
wherry -n wiki scale deployment/wiki --replicas 1
sleep 10
