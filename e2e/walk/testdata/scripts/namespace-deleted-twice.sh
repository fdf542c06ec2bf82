#!/bin/bash
# A namespace was deleted again before it had a backup. An error offered its newest data as a choice, which was then refused.
#
# To replay the steps with their checks:  make suite NAME=walk SCRIPT=FILE
# To run only the commands:               run FILE as root, in a copy of the directory that the failed walk has left.
# The commands alone write no rows, and leave the testbed for you to look at. The names of volumes and backups differ in each run.
testbed() { command wherry testbed "$@"; }
wherry() { testbed exec client -- wherry "$@"; }

#: cluster create apps=shop file-system=ext4 members=1 nodes=2 spare-mib=0
testbed up --members 1 --nodes 2 --disk 1Gi --file-system ext4
testbed load image.tar
wherry -n kube-system patch configmap wherry -p '{"data": {"node-monitor-grace-period": "15s", "volume-snapshots": "true", "backup-schedule": "0 0 1 7 *", "backup-drill-schedule": "never"}}'
wherry -n shop apply -f shop.yaml
wherry -n bystander apply -f bystander.yaml
wherry annotate namespace bystander wherry.dev/backup-schedule=never
wherry backup configure $PWD/repository --passphrase-file passphrase

#: round
#: cluster backup-all
wherry backup now
sleep 10

#: round
#: shop delete-namespace then=restore-namespace
wherry delete namespace shop
wherry -n shop restore --yes
sleep 10

#: round
#: shop update
sed -i -E '/auto-update/d; s/version-[0-9]+(-broken)?/version-2/; s|image: .*|image: example.test/writer:2|' shop.yaml
wherry -n shop apply -f shop.yaml
sleep 10

#: round
#: shop delete-namespace answer=1 then=restore-namespace
wherry delete namespace shop
wherry -n shop restore --yes
wherry -n shop restore --yes --to fab0b48d
wherry -n shop apply -f shop.yaml
sleep 10
