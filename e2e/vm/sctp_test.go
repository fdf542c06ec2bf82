package vm

import (
	"strings"
	"testing"
)

// sctpProgram serves port 9000 with the name of its pod, or prints what ADDRESS PORT answers. Busybox has
// no SCTP, so pods run it with the machine's Perl.
const sctpProgram = `use IO::Socket::IP;
my @sctp = (Proto => 132, Type => SOCK_STREAM);
if (@ARGV) {
  alarm 20;
  my $c = IO::Socket::IP->new(@sctp, PeerHost => $ARGV[0], PeerPort => $ARGV[1]) or die $@;
  print scalar <$c>;
  exit;
}
my $l = IO::Socket::IP->new(@sctp, LocalHost => "::", LocalPort => 9000, V6Only => 0, Listen => 9) or die $@;
while (my $c = $l->accept) { print $c "$ENV{HOSTNAME} answers\n" }`

// dualStack is a script that gives the future cluster of a member ranges of IPv4 and IPv6.
const dualStack = `mkdir -p /etc/wherry &&
	printf '%s\n' 'pod-cidr: 10.244.0.0/16,fd00:244::/56' 'service-cidr: 10.96.0.0/16,fd00:96::/112' >>/etc/wherry/controld.yaml`

// TestSCTP connects to a Service by SCTP, which not every kernel has: from a pod, from the node and from outside.
// It also shows that Debian's kernel accepts the rules for IPv6 and for the addresses of load balancers.
func TestSCTP(t *testing.T) {
	all := newLAN(t).machines(2)
	node, outside := all[0], all[1]
	for _, m := range all {
		m.run("modprobe sctp && cat >/sctp.pl <<'EOF'\n" + sctpProgram + "\nEOF")
	}
	node.run(dualStack)
	cluster(node, node)
	const balancer = network + "250"
	node.configure("load-balancer-addresses: " + balancer)
	for _, name := range []string{"server", "client"} {
		node.apply(`
apiVersion: v1
kind: Pod
metadata: {name: ` + name + `, labels: {app: ` + name + `}}
spec:
  volumes: [{name: host, hostPath: {path: /}}]
  containers:
  - {name: main, image: "` + busyboxImage + `", command: [busybox, chroot, /host, perl, /sctp.pl],
     volumeMounts: [{name: host, mountPath: /host, readOnly: true}]}`)
	}
	node.apply(`
apiVersion: v1
kind: Service
metadata: {name: server}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  ipFamilyPolicy: RequireDualStack
  selector: {app: server}
  ports: [{protocol: SCTP, port: 90, targetPort: 9000, nodePort: 30090}]`)
	const inPod = "wherry exec client -- busybox chroot /host "
	ips := strings.Fields(node.run("wherry get service server -o 'jsonpath={.spec.clusterIPs[*]}'"))
	for _, ip := range ips {
		node.is("server answers", inPod+"perl /sctp.pl "+ip+" 90")
		node.is("server answers", "perl /sctp.pl "+ip+" 90")
	}
	outside.is("server answers", "perl /sctp.pl "+node.name+" 30090")
	outside.is("server answers", "perl /sctp.pl "+balancer+" 90")
}
