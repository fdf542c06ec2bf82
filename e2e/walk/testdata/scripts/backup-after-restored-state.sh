#: cluster create apps=wiki file-system=ext4 members=1 nodes=2 spare-mib=0
#: round
#: cluster backup-all
#: round
#: cluster restore-state
#: round
#: wiki backup
