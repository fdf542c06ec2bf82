package vm

import (
	"strconv"
	"strings"
	"testing"
)

// useNetworkd and useNetworkManager hand the LAN's card over from ifupdown, with configurations that apply to
// every Ethernet link that appears. A restart of systemd-networkd 252 deletes leases, and static addresses without Broadcast.
// The kernel would then delete the routes that have the address as their source.
const (
	useNetworkd = `
printf '[Match]\nType=ether vxlan\nName=!enp0s3 docker0 veth*\n[Network]\nDHCP=ipv4\n' >/etc/systemd/network/20-wired.network
printf '[Match]\nName=enp0s5\n[Address]\nAddress=` + network + `11/24\nBroadcast=` + network + `255\n' >/etc/systemd/network/10-lan.network
systemctl start systemd-networkd`
	useNetworkManager = `
printf '[device]\nmatch-device=*,except:interface-name:docker0,except:interface-name:veth*\nmanaged=1\n' \
  >/usr/lib/NetworkManager/conf.d/10-all.conf
(umask 077; printf '[connection]\nid=lan\ntype=ethernet\ninterface-name=enp0s5\n[ipv6]\nmethod=link-local\naddr-gen-mode=eui64\n' \
  >/etc/NetworkManager/system-connections/lan.nmconnection)
systemctl start NetworkManager; nm-online -s -t 300; nmcli connection up lan`
)

// runContainers starts two Docker containers, of which web is published on port 8080. Both ignore SIGTERM, and dockerd on
// an emulated machine may give up its shutdown before it has killed them.
const runContainers = `systemctl start docker && docker load -i images.tar &&
docker run -d --restart=always --name web --stop-signal KILL --hostname docker -p 8080:80 ` + busyboxImage + " " + serveName + ` &&
docker run -d --restart=always --name client --stop-signal KILL ` + busyboxImage + " sleep 100000"

// TestOtherSoftware runs Wherry beside Docker and network managers. The first machine has systemd-networkd, and Docker
// starts before Wherry. The second has NetworkManager, and Docker starts after Wherry.
func TestOtherSoftware(t *testing.T) {
	l := newLAN(t)
	all := l.boot(crowded, 2)
	first, second := all[0], all[1]
	const leaveIfupdown = "set -e; sed -i /enp0s5/d /etc/network/interfaces; pkill dhclient; ip -4 addr flush dev enp0s5"
	first.run(leaveIfupdown + useNetworkd)
	second.run(leaveIfupdown + useNetworkManager)
	first.run(runContainers)
	for _, m := range all {
		m.run(install)
		m.is(m.address()+"/", "ip -4 -o addr")
	}
	cluster(first, first, second)
	first.apply(webYAML(first, 30081) + webYAML(second, 30082))
	first.run("wherry wait --for=condition=Ready --timeout=9m pod --all")
	second.run(runContainers)
	first.is("-P FORWARD DROP", "iptables -S FORWARD")
	for _, m := range all {
		m.is("1", "cat /proc/sys/net/bridge/bridge-nf-call-iptables")
	}
	checkTraffic(first, second)

	t.Log("restart Docker behind a firewall that drops forwarded packets")
	second.run("iptables -P FORWARD DROP && systemctl restart docker")
	checkTraffic(first, second)

	t.Log("restart the network managers while noded cannot repair anything")
	const state = "ip route show proto 119; ip -o addr | grep -e whp -e 10.96.0.10; ip -o link | grep whp; ip neigh show nud permanent"
	for _, c := range []struct {
		m             *machine
		restart, list string
		connected     string
	}{
		{first, "systemctl restart systemd-networkd", "networkctl list", "routable configured"},
		{second, "systemctl restart NetworkManager", "nmcli device", "enp0s5 ethernet connected"},
	} {
		c.m.is("unmanaged", c.list+" | grep whp")
		before := c.m.run("systemctl stop noded; " + state)
		c.m.run(c.restart)
		c.m.is(c.connected, c.list+" | grep enp0s5 | tr -s ' '")
		if after := c.m.run(state); after != before || !strings.Contains(before, " dev enp0s5 ") {
			t.Errorf("%s: before:\n%s\nafter:\n%s", c.restart, before, after)
		}
		c.m.is("unmanaged", c.list+" | grep whp")
		c.m.run("systemctl start noded")
	}

	t.Log("reconnect the LAN's card")
	first.run("networkctl down enp0s5; networkctl up enp0s5")
	second.run("nmcli connection down lan; nmcli connection up lan")
	checkTraffic(first, second)
}

// checkTraffic connects to the pods and the Docker containers of both machines, from everywhere.
func checkTraffic(first, second *machine) {
	first.t.Helper()
	all := []*machine{first, second}
	for _, from := range all {
		inPod, inContainer := "wherry exec web-"+from.name+" -- ", "docker exec client "
		from.is("hello from docker", inContainer+get(from.run("docker inspect -f '{{.NetworkSettings.IPAddress}}' web")+" 80"))
		from.is("1 packets received", inContainer+"ping -c 1 "+routerAddr)
		first.is("1 packets received", inPod+"ping -c 1 "+routerAddr)
		from.lan.is("hello from docker", get(from.address()+" 8080"))
		for _, to := range all {
			page, nodePort := "hello from web-"+to.name, from.address()+" "+strconv.Itoa(30080+to.n)
			first.is(page, inPod+get("web-"+to.name+" 80"))
			from.lan.is(page, get(nodePort))
			from.is(page, inContainer+get(nodePort))
			first.is("hello from docker", inPod+get(to.address()+" 8080"))
		}
	}
}
