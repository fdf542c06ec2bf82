#: cluster create apps=wiki file-system=xfs members=1 nodes=2 spare-mib=0
#: round
#: wiki grow claim=pages fits=yes
