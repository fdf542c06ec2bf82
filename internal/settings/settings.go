// Package settings contains the settings that apply to the whole cluster. They are the data of the
// ConfigMap kube-system/wherry, and can be changed at any time. To add one, add a field to Settings
// and a row to table, then run `make reference`.
package settings

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Key is the key of the ConfigMap.
var Key = api.Key{Resource: "configmaps", Namespace: metav1.NamespaceSystem, Name: "wherry"}

// Settings are the values that apply now. The comments in table describe them.
type Settings struct {
	NodeMonitorGracePeriod              time.Duration
	DefaultNotReadyTolerationSeconds    int64
	DefaultUnreachableTolerationSeconds int64
	APIAddress                          netip.Addr
	LoadBalancer                        string
	LoadBalancerAddresses               Addresses
	ExternalIPs                         Networks
	NodePortAddresses                   Networks
	PodNetworkClients                   Networks
	AllowedUnsafeSysctls                podspec.Sysctls
	DefaultUserNamespaces               bool
	DefaultPodSecurityLevel             string
	Ingress                             Ingress
	Registries                          Registries
	Backup                              Backup
	AlertGracePeriod                    time.Duration
	DNSForward                          DNSForward
	DailyImageCheck                     bool
	VolumeSnapshots                     string
	TerminatedPodGCThreshold            int64
}

// The values of VolumeSnapshots.
const (
	SnapshotsOnDemand = "auto"
	SnapshotsOn       = "true"
	SnapshotsOff      = "false"
)

// LoadBalancerNone is the value of LoadBalancer with which Wherry provides no load balancers.
const LoadBalancerNone = "none"

// setting is one key of the ConfigMap's data. usual and allowed are written as users write them; allowed is
// "LEAST to MOST", "ONE or OTHER" or a description. usual is empty for a setting that has no value by default.
type setting struct {
	name, usual, allowed, meaning string
	// set stores a value unless it is malformed or out of range, and reports whether it did.
	set func(to *Settings, s setting, value string) bool
}

// Where Kubernetes has a flag for the same purpose, the setting has the flag's name and default.
var table = []setting{
	{"node-monitor-grace-period", "50s", "5s to 1h", "How long a node may send no heartbeat before it is considered lost.",
		value(time.ParseDuration, func(s *Settings) *time.Duration { return &s.NodeMonitorGracePeriod })},
	{"default-unreachable-toleration-seconds", "300", "0 to 86400", "How long pods stay bound to a lost node before they are replaced.",
		value(integer, func(s *Settings) *int64 { return &s.DefaultUnreachableTolerationSeconds })},
	{"default-not-ready-toleration-seconds", "300", "0 to 86400", "The same for a node that responds but reports that it is not ready.",
		value(integer, func(s *Settings) *int64 { return &s.DefaultNotReadyTolerationSeconds })},
	{"terminated-pod-gc-threshold", "12500", "0 to 1000000",
		"How many succeeded and failed pods the cluster keeps. The oldest of the others are deleted within 20 s; 0 keeps all.",
		value(integer, func(s *Settings) *int64 { return &s.TerminatedPodGCThreshold })},
	{"allowed-unsafe-sysctls", "",
		"sysctls of a pod's own namespaces (`net.*`, `kernel.shm*`, `kernel.msg*`, `kernel.sem`, `fs.mqueue.*`) such as " +
			"`net.ipv4.ip_forward` or `net.ipv6.conf.*`, separated by commas",
		"Sysctls that pods may set besides Kubernetes' safe ones, as a VPN needs. Pod Security's level baseline still forbids them.",
		func(to *Settings, _ setting, text string) bool {
			to.AllowedUnsafeSysctls = podspec.Sysctls(text)
			return to.AllowedUnsafeSysctls.Namespaced()
		}},
	{"default-user-namespaces", "false", boolean,
		"Whether new pods without `hostUsers` get a user namespace if their spec allows one, except in kube-system " +
			"([isolation.md](isolation.md#user-namespaces)).",
		flag(func(s *Settings) *bool { return &s.DefaultUserNamespaces })},
	{"default-pod-security-level", "privileged", "privileged or baseline or restricted",
		"The Pod Security level of namespaces without the label `pod-security.kubernetes.io/enforce`, except kube-system.",
		choice(func(s *Settings) *string { return &s.DefaultPodSecurityLevel })},
	{"api-address", "", "an address such as 192.168.1.10",
		"A free address of the members' local network, at which a ready member serves the API ([api.md](api.md#one-address-for-the-api)).",
		func(to *Settings, _ setting, text string) bool {
			a, err := netip.ParseAddr(text)
			to.APIAddress = a
			return err == nil && a.IsGlobalUnicast() && !a.Is4In6() && a.Zone() == ""
		}},
	{"load-balancer", "nodes", "nodes or " + LoadBalancerNone, "Where Services of type LoadBalancer are reached: " +
		"at the nodes' own addresses, or wherever another load balancer such as MetalLB says.",
		choice(func(s *Settings) *string { return &s.LoadBalancer })},
	{"load-balancer-addresses", "",
		"up to 4096 addresses such as 192.168.1.240-192.168.1.250, 192.168.1.64/28 or fd00:1::100/120, separated by commas",
		"Free addresses of the nodes' local network. Each Service of type LoadBalancer gets one per address family for itself, " +
			"instead of those of the nodes.",
		func(to *Settings, _ setting, text string) bool {
			if text == "" {
				return true
			}
			list, err := parseAddresses(text)
			to.LoadBalancerAddresses = list
			return err == nil
		}},
	{"external-ips", "", someNetworks, "The addresses, besides those of the nodes, that Services may name in `externalIPs`. " +
		"Anyone who may edit a Service can take over the cluster's connections to them.",
		networks(func(s *Settings) *Networks { return &s.ExternalIPs })},
	{nodePortAddressesName, "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,fc00::/7", someNetworks,
		"The addresses of a node, besides the advertised ones, at which node ports, load balancers and the ingress answer " +
			"([network.md](network.md#a-node-with-several-addresses)).",
		networks(func(s *Settings) *Networks { return &s.NodePortAddresses })},
	{"pod-network-clients", "", someNetworks, "The machines, besides the nodes, that may send packets to pods and cluster IPs.",
		networks(func(s *Settings) *Networks { return &s.PodNetworkClients })},
	{"dns-forward", "", "up to 64 entries such as home.arpa=192.168.1.1 or corp.example=10.8.0.1:5353, separated by commas",
		"The resolvers that answer for a domain, instead of the nodes' own ([network.md](network.md#forwarding-by-domain)).",
		func(to *Settings, _ setting, text string) bool {
			to.DNSForward = DNSForward(text)
			_, valid := to.DNSForward.Resolvers()
			return valid
		}},
	{registriesName, "", "YAML that maps a registry's HOST[:PORT] to `mirrors`, `ca`, `plain-http` and `skip-verify`",
		"How the nodes reach image registries. Credentials belong in the Secret `kube-system/wherry-registries`.",
		func(to *Settings, _ setting, text string) bool {
			to.Registries = Registries(text)
			_, err := to.Registries.Parse()
			return err == nil
		}},
	{"daily-image-check", "false", boolean,
		"Whether Wherry asks the registries once a day for newer images of all workloads, as `wherry image outdated` does.",
		flag(func(s *Settings) *bool { return &s.DailyImageCheck })},
	{"alert-grace-period", "5m", "5s to 24h",
		"How long a problem must last before it causes an alert ([problems.md](problems.md#when-alerts-are-sent)).",
		value(time.ParseDuration, func(s *Settings) *time.Duration { return &s.AlertGracePeriod })},
	{"volume-snapshots", SnapshotsOnDemand, SnapshotsOnDemand + " or " + SnapshotsOn + " or " + SnapshotsOff,
		"When Wherry installs the definitions of VolumeSnapshots and its class: on first use, now, or never " +
			"([snapshots.md](snapshots.md#custom-resource-definitions)).",
		choice(func(s *Settings) *string { return &s.VolumeSnapshots })},
	{"backup-schedule", "0 3 * * *", claims.Schedules,
		"When the cluster's state and the claims are backed up, by default in the leader's time zone ([backup.md](../guides/backup.md)).",
		schedule(func(s *Settings) *string { return &s.Backup.Schedule })},
	{"backup-drill-schedule", "0 5 * * 0", claims.Schedules, "When the backups are restored on trial.",
		schedule(func(s *Settings) *string { return &s.Backup.DrillSchedule })},
	{"backup-keep-daily", "7", "0 to 366", "The number of days whose last backup is kept.",
		value(integer, func(s *Settings) *int64 { return &s.Backup.Daily })},
	{"backup-keep-weekly", "4", "0 to 260", "The same for weeks.", value(integer, func(s *Settings) *int64 { return &s.Backup.Weekly })},
	{"backup-keep-monthly", "12", "0 to 240", "The same for months.",
		value(integer, func(s *Settings) *int64 { return &s.Backup.Monthly })},
	{"backup-retention", "true", boolean, "Whether older backups are removed. Turn it off for an append-only server.",
		flag(func(s *Settings) *bool { return &s.Backup.Retention })},
	{"backup-max-pause", "30s", "1ms to 10m", "How long a backup or snapshot may block the writes to a volume that cannot be cloned.",
		value(time.ParseDuration, func(s *Settings) *time.Duration { return &s.Backup.MaxPause })},
	{"backup-memory-limit", "1Gi", "512Mi to 64Gi", "The memory that one restic process may take.",
		value(size, func(s *Settings) *int64 { return &s.Backup.Memory })},
	{"ingress", "true", boolean, "Whether Wherry serves Ingresses ([ingress.md](ingress.md#turning-the-ingress-off)).",
		flag(func(s *Settings) *bool { return &s.Ingress.Enabled })},
	{"ingress-trusted-proxies", "", someNetworks, "The proxies in front of the ingress whose `X-Forwarded-*` headers are believed.",
		networks(func(s *Settings) *Networks { return &s.Ingress.TrustedProxies })},
	{"ingress-external-names", "false", boolean, "Whether an Ingress may send requests to a Service of type ExternalName. " +
		"Anyone who may edit Ingresses can then publish any server that the ingress reaches.",
		flag(func(s *Settings) *bool { return &s.Ingress.ExternalNames })},
	{"ingress-dns-zone", "", "a domain such as home.arpa", "The zone for whose hosts the ingress answers DNS queries of the local network.",
		checked(isDomain, func(s *Settings) *string { return &s.Ingress.Zone })},
	{"ingress-certificates", "false", boolean, "Whether Ingresses without the annotation `wherry.dev/certificates` get certificates.",
		flag(func(s *Settings) *bool { return &s.Ingress.Certificates })},
	{"ingress-default-certificate", "", "a TLS Secret as NAMESPACE/NAME",
		"The certificate for the hosts of all namespaces that have none of their own, usually a wildcard.",
		checked(isObjectName, func(s *Settings) *string { return &s.Ingress.DefaultCertificate })},
	{"ingress-gateway", "", "a Gateway as NAMESPACE/NAME",
		"The Gateway whose ports 80 and 443 also serve the Ingresses, which then need no address of their own.",
		checked(isObjectName, func(s *Settings) *string { return &s.Ingress.Gateway })},
	{"ingress-ca-domains", "home.arpa,internal,lan,local,home,test", "domains, separated by commas",
		"The domains whose certificates come from the ingress CA. All others come from the ACME server.",
		func(to *Settings, _ setting, text string) bool {
			to.Ingress.CADomains = strings.Split(strings.ReplaceAll(text, " ", ""), ",")
			return !slices.ContainsFunc(to.Ingress.CADomains, func(d string) bool { return !isDomain(d) })
		}},
	{"ingress-acme-server", "https://acme-v02.api.letsencrypt.org/directory", "an https URL", "The directory of the ACME server.",
		func(to *Settings, _ setting, text string) bool {
			to.Ingress.ACMEServer = text
			return isHTTPS(text)
		}},
	{"ingress-acme-email", "", "an email address", "The contact of the ACME account.",
		checked(isEmail, func(s *Settings) *string { return &s.Ingress.ACMEEmail })},
	{"ingress-acme-weekly-limit", "25", "0 to 1000",
		"For how many new names a namespace gets certificates from the ACME server in seven days; 0 means no limit.",
		value(integer, func(s *Settings) *int64 { return &s.Ingress.ACMEWeeklyLimit })},
	{"ingress-acme-ca", "", "certificates in PEM", "The CA of a private ACME server's own certificate.",
		checked(isCertificate, func(s *Settings) *string { return &s.Ingress.ACMERootCAs })},
}

func integer(text string) (int64, error) { return strconv.ParseInt(text, 10, 64) }

// value returns the set function of a setting that is stored in the given field.
func value[T cmp.Ordered](parse func(string) (T, error), field func(*Settings) *T) func(*Settings, setting, string) bool {
	return func(to *Settings, s setting, text string) bool {
		first, last, _ := strings.Cut(s.allowed, " to ")
		v, err := parse(text)
		least, err1 := parse(first)
		most, err2 := parse(last)
		parsed := err == nil && err1 == nil && err2 == nil
		if !parsed || v < least || v > most {
			return false
		}
		*field(to) = v
		return true
	}
}

// choice is like value for a setting with a few values.
func choice(field func(*Settings) *string) func(*Settings, setting, string) bool {
	return func(to *Settings, s setting, text string) bool {
		if !slices.Contains(strings.Split(s.allowed, " or "), text) {
			return false
		}
		*field(to) = text
		return true
	}
}

// Default returns the settings of a cluster without the ConfigMap.
func Default() Settings { return of(nil) }

// Read returns the settings in a snapshot of the store. A value that Check would reject has no
// effect: it can come from a member with another version.
func Read(snapshot interface{ Lookup(api.Key) api.Object }) Settings {
	if m, ok := snapshot.Lookup(Key).(*corev1.ConfigMap); ok {
		return Of(m)
	}
	return Default()
}

// IngressOff returns the warning that the setting ingress is false, with its remedy.
func IngressOff() string {
	return `the ingress is off; to turn it on, remove ingress: "false" from the ConfigMap ` + Key.Namespace + "/" + Key.Name
}

// Of returns the settings in the ConfigMap. It ignores the same values as Read.
func Of(m *corev1.ConfigMap) Settings { return of(m.Data) }

// defaults are parsed only once, since every heartbeat and every new pod reads the settings.
var defaults = sync.OnceValue(func() (out Settings) {
	for _, s := range table {
		s.set(&out, s, s.usual)
	}
	return out
})

func of(data map[string]string) Settings {
	out := defaults()
	for _, s := range table {
		if text, has := data[s.name]; has && !s.set(&out, s, text) {
			s.set(&out, s, s.usual)
		}
	}
	return out
}

// Check returns the errors in the ConfigMap.
func Check(m *corev1.ConfigMap) (errs field.ErrorList) {
	for _, name := range slices.Sorted(maps.Keys(m.Data)) {
		at := field.NewPath("data").Key(name)
		text := m.Data[name]
		i := slices.IndexFunc(table, func(s setting) bool { return s.name == name })
		if i < 0 {
			errs = append(errs, field.Invalid(at, text, "no such setting; correct or remove it. The settings are "+names()))
		} else if s := table[i]; !s.set(new(Settings), s, text) {
			must := "must be " + s.allowed
			if s.usual != "" {
				must += fmt.Sprintf(", such as %q; remove it for the default, %s", s.usual, s.usual)
			}
			if _, err := Registries(text).Parse(); name == registriesName && err != nil {
				errs = append(errs, field.Invalid(at, field.OmitValueType{}, must+": "+err.Error()))
				continue
			}
			errs = append(errs, field.Invalid(at, text, must))
		} else if name == nodePortAddressesName && slices.ContainsFunc(Networks(text).Prefixes(), matchesNothing) {
			errs = append(errs, field.Invalid(at, text, "0.0.0.0 and :: match no address; for all addresses, write 0.0.0.0/0 or ::/0"))
		}
	}
	if s := Of(m); s.APIAddress.IsValid() && s.LoadBalancerAddresses.Contains(s.APIAddress) {
		errs = append(errs, field.Invalid(field.NewPath("data").Key("api-address"), s.APIAddress.String(),
			"must not be in load-balancer-addresses, which are given to Services"))
	}
	if len(m.BinaryData) > 0 {
		errs = append(errs, field.Forbidden(field.NewPath("binaryData"), "settings are text, so they belong in data"))
	}
	return errs
}

func names() string {
	var out []string
	for _, s := range table {
		out = append(out, s.name)
	}
	return strings.Join(out, ", ")
}

// Tolerations returns the default tolerations for the not-ready and unreachable taints.
func (s Settings) Tolerations() []corev1.Toleration {
	stay := func(taint string, seconds int64) corev1.Toleration {
		return corev1.Toleration{Key: taint, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute,
			TolerationSeconds: &seconds}
	}
	return []corev1.Toleration{
		stay(corev1.TaintNodeNotReady, s.DefaultNotReadyTolerationSeconds),
		stay(corev1.TaintNodeUnreachable, s.DefaultUnreachableTolerationSeconds),
	}
}
