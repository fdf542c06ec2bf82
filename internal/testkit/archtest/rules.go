// Package archtest checks the repository against the rules of docs/internals/layout.md. rules.go has the tables:
// which folders and packages may import which, and which modules a program must not link.
package archtest

// Module is the path of this repository's module.
const Module = "github.com/wherry-project/wherry"

// Rules describes a source tree. Package paths are relative to internal/, and a list of paths is separated by spaces.
type Rules struct {
	// Folders maps each folder of internal/ to the other folders that its non-test code may import.
	Folders map[string]Folder
	// Layers lists the packages from the lowest layer up. Non-test code imports only lower layers; tests may also import
	// their own layer. "dir/*" stands for the packages directly below dir.
	Layers []string
	// TestOnly lists the packages outside the layers, which only tests may import.
	TestOnly string
	// Mechanisms lists the packages that take their own Config and do not import Kubernetes' objects.
	Mechanisms string
	// OwnPaths lists the packages of the node that build their paths without base/beneath.
	OwnPaths string
	// MessageReaders lists the packages that may search a field Message.
	MessageReaders string
	// Sole maps a module, or one of our packages, to the only packages that may import it.
	Sole map[string]string
	// Programs maps each folder of cmd/ to the packages that the program must not link, even indirectly.
	Programs map[string]Links
}

// Links has lists of regular expressions, separated by spaces. An expression matches an import path and the paths below
// it. The standard library is always allowed.
type Links struct{ Forbidden, Except string }

// Folder is a top-level folder of internal/.
type Folder struct {
	Side    Side
	Imports string
}

// Side is the part of the system to which a folder belongs. Control and Node never import each other, even in tests.
type Side string

// The sides.
const (
	Shared   Side = "shared"
	Control  Side = "control plane"
	Node     Side = "node"
	Workload Side = "workload"
	Tools    Side = "tools"
)

// Wherry returns the rules of this repository.
func Wherry() Rules {
	const (
		kubectl  = "k8s.io/kubectl k8s.io/cli-runtime "
		runc     = "github.com/opencontainers/runc "
		nodeOnly = "github.com/google/nftables github.com/google/go-containerregistry github.com/containerd/containerd "
		embedded = Module + "/internal/cli/definitions "
	)
	return Rules{
		Folders: map[string]Folder{
			"base":   {Shared, ""},
			"api":    {Shared, "volumestate base"},
			"pki":    {Shared, "base"},
			"backup": {Shared, "api base"},

			"routecompiler": {Shared, "routing settings api base"},
			"routing":       {Shared, ""},
			"nodeapi":       {Shared, "volumestate api base"},
			"image":         {Shared, "report api"},
			"settings":      {Shared, "volumestate api base"},
			"report":        {Shared, ""},
			"volumestate":   {Shared, "api base"},

			"store":       {Control, "api base"},
			"raftstore":   {Control, "store api base"},
			"apiserver":   {Control, "store pki routecompiler routing nodeapi settings volumestate api base"},
			"kubeapi":     {Control, "apiserver routing api base"},
			"reconcile":   {Control, "store volumestate api base"},
			"scheduler":   {Control, "reconcile store volumestate api base"},
			"controllers": {Control, "apiserver reconcile scheduler store pki routecompiler routing nodeapi settings volumestate api base"},
			"dispatch":    {Control, "apiserver store routecompiler routing nodeapi image settings volumestate api base"},
			"nodecalls":   {Control, "dispatch apiserver store backup routecompiler routing nodeapi image settings volumestate api base"},
			"cluster":     {Control, "raftstore apiserver reconcile store backup pki routing nodeapi settings volumestate api base"},
			"health":      {Control, "cluster store routecompiler routing nodeapi image settings report volumestate api base"},

			"node":    {Node, "runtime volumes network dns netns backup pki routing nodeapi image settings volumestate api base"},
			"runtime": {Node, "base"},
			"volumes": {Node, "base"},
			"network": {Node, "netns base"},
			"dns":     {Node, "base"},
			"netns":   {Node, "base"},

			"ingress": {Workload, "routing base"},

			"cli": {Tools, `setup testbed ui cluster network pki routecompiler
				routing nodeapi image settings report volumestate api base`},
			"ui":      {Tools, "nodeapi image report api base"},
			"setup":   {Tools, "network pki nodeapi settings api base"},
			"testbed": {Tools, "network netns base"},
			"testkit": {Tools, "apiserver cluster reconcile store testbed backup nodeapi volumestate api base"},
		},
		Layers: []string{
			`base/dscp base/execsize base/grpcbuffers base/labelselector base/lazyregexp base/liveheap base/regexpcost ingress/proxy/hello`,
			`base/atomicfile base/beneath base/bytestream base/cache base/certparse base/connlimit base/crontab base/keyed
			base/filecopy base/filter base/guard base/imagetag base/messages base/mounts base/prototime base/quantities base/safeyaml
			base/derivedmac base/drbdversion base/filetree base/seconds base/wallclock base/wake base/writable routing
			routecompiler/gateways/protections api/jobs api/projects routecompiler/memo volumestate/replicas routecompiler/patterns
			cli/compose/docker cli/compose/keys cli/compose/manifest cli/compose/names base/tlsclient`,
			`base/fstab base/safejson cli/startup cli/compose/project`,
			// Foundations.
			`base/apierr base/backoff base/daemon base/dialerr base/faults base/level base/outbound base/seal base/telemetry
			base/version pki cli/startup/composeinit
			routecompiler/gateways/routes apiserver/descriptors apiserver/satoken backup/restserver backup/sandbox
			netns network/firewalld network/link network/nft runtime/shim cli/compose/traefik`,
			// The model.
			`base/configfile pki/join pki/revoked backup/restic
			api api/documents api/budget
			 volumestate/claims api/expression image/imagearchive api/placement api/podspec api/podstate api/support
			api/autoupdate nodeapi/diagnostics nodeapi/endedpods nodeapi/registration report network/vip raftstore/raftlog reconcile/owner`,
			`api/sites volumestate/hostdirs`,
			`api/deviceclaims api/rights report/remedy report/routepages volumestate/points volumestate/secondaries`,
			// Contracts and mechanisms.
			`nodeapi/assignment api/catalog routecompiler/gateways image/imports api/kinds/* settings
			volumestate/snapshots volumestate/transfers nodeapi/volumedata backup/job image/imagereport
			store raftstore/raftdisk raftstore/raftnet apiserver/webhook
			dns network network/announce network/netpolicy network/svcproxy ingress/kube ingress/proxy/* ingress/statedir
			node/checkpoint node/disk node/logs node/probes node/shutdown node/stats
			runtime runtime/apparmor runtime/images volumes volumes/devmapper volumes/drbd volumes/sparse`,
			`api/basickinds cli/movecheck/inventory`,
			// Engines.
			`api/events routecompiler/gateways/unserved routecompiler/ingresses api/kinds ingress/certs ingress/feed ingress/proxy ingress/zone
			raftstore reconcile volumestate/rollback cluster/outofservice cluster/statefile cluster/record
			apiserver/connbudget
			apiserver/alloc apiserver/listeners apiserver/audit apiserver/authn apiserver/authz apiserver/oidc apiserver/patch
			network/netcheck network/replicalink node/devices node/dra node/endedlogs node/instances node/plugins node/replication node/usage
			runtime/runc runtime/runc/libct volumes/csi volumes/inplace volumes/local volumes/nfs`,
			`apiserver/admission`,
			// Extensions of the engines.
			`apiserver/admission/dynamic apiserver/aggregation apiserver/customresource
			routecompiler/view cluster/savedobjects reconcile/workload setup/doctor`,
			`cluster/backupcatalog`,
			`cluster/restorerecord`,
			`cluster/restoreplan cluster/updatepoints`,
			// Components.
			`apiserver cluster cluster/bootstrap cluster/manifests controllers/* dispatch dispatch/routefeed dispatch/routelist ingress scheduler
			kubeapi/discovery kubeapi/openapi kubeapi/render kubeapi/streaming
			cluster/backupscheduler node/backupworker node/kubelethttp node/netview node/nodelink node/replicaworker
			cli/bugreport cli/compose/translate cli/definitions cli/upgrade cluster/diagnose health/problems setup testbed ui`,
			// Parts of the assemblies.
			`cli/compose/deploy cluster/history cluster/member cluster/peers cluster/restorer health/alerts health/imageupdates
			node/netsync node/storage nodecalls/*`,
			`cli/movecheck cluster/memberconfig node/podworker`,
			`node/eviction node/imagesync`,
			`node/nodeservice`,
			// Assemblies.
			`apiserver/grpcapi cli cluster/restore cluster/upkeep controllers kubeapi health
			node nodecalls`,
			// What noded needs around its node.
			`node/nodeconfig`,
			`node/host node/membership`,
			// controld's subcommands.
			`cluster/membercmd`,
		},
		TestOnly: `testkit testkit/* store/storetest runtime/fakeruntime runtime/runtimetest
			raftstore/chaos raftstore/raftlog/diskfault volumes/drbd/drbdtest
			network/nft/nfttest`,
		Mechanisms: `dns network network/announce network/netpolicy network/replicalink network/svcproxy network/vip
			runtime runtime/images volumes volumes/drbd volumes/sparse
			node/checkpoint node/disk node/logs node/probes node/shutdown node/stats`,
		// The shim uses only the standard library, and gets IDs that package runtime has validated. Package images names
		// its files by digests, and resolves the paths in a layer itself.
		OwnPaths: `runtime/shim runtime/images`,
		// libct passes its system call filter through a debug message of libcontainer.
		MessageReaders: `base/messages runtime/runc/libct`,
		Sole: map[string]string{
			"github.com/google/nftables":            "network/nft",
			"github.com/vishvananda/netlink":        "netns network/link",
			"github.com/godbus/dbus":                "network/firewalld",
			"github.com/miekg/dns":                  "dns ingress/certs ingress/proxy ingress/zone",
			"github.com/caddyserver/certmagic":      "ingress/certs",
			"k8s.io/apiserver/plugin":               "apiserver/oidc",
			"github.com/hashicorp/raft":             "raftstore raftstore/raftdisk raftstore/raftnet",
			"github.com/opencontainers/runc":        "runtime/runc/libct",
			"sigs.k8s.io/structured-merge-diff":     "apiserver/patch",
			"github.com/compose-spec/compose-go":    "cli cli/compose/* cli/startup/composeinit",
			"k8s.io/dynamic-resource-allocation":    "api/expression scheduler health/problems",
			"k8s.io/kubectl":                        "cli cli/startup",
			"gopkg.in/natefinch/lumberjack.v2":      "apiserver/audit",
			Module + "/internal/raftstore/raftdisk": "raftstore",
			Module + "/internal/raftstore/raftnet":  "raftstore",
		},
		Programs: map[string]Links{
			"controld": {
				Forbidden: `.*/v\d+(alpha|beta)\d+ k8s.io/client-go/(kubernetes|informers|listers|discovery|applyconfigurations) ` +
					kubectl + runc + nodeOnly + embedded,
				// Served, or read by the autoscaler.
				Except: `k8s.io/api/admissionregistration/v1beta1 k8s.io/metrics/pkg/apis ` +
					// Imported by batch/v1, CEL, client-go/rest and k8s.io/apiserver's core.
					`k8s.io/api/scheduling/v1alpha3 google.golang.org/genproto/googleapis/api/expr/v1alpha1
					k8s.io/client-go/pkg/apis/clientauthentication/v1beta1 k8s.io/apimachinery/pkg/apis/meta/v1beta1 ` +
					// Imported by Kubernetes' allocator of devices.
					`k8s.io/api/scheduling/v1beta1 ` +
					// Imported by Kubernetes' validation of AuthenticationConfigurations.
					`k8s.io/api/authorization/v1beta1 ` +
					// Imported by Kubernetes' validation of CustomResourceDefinitions.
					`k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1beta1 k8s.io/apiserver/pkg/apis/apiserver`,
			},
			"noded": {
				Forbidden: `github.com/google/cel-go cel.dev k8s.io/apiserver k8s.io/client-go github.com/hashicorp/raft
					go.opentelemetry.io/otel/(sdk|exporters) go.opentelemetry.io/proto
					github.com/google/go-containerregistry ` + kubectl + runc + embedded,
			},
			"wherry":   {Forbidden: `k8s.io/pod-security-admission github.com/containerd/containerd github.com/google/cel-go ` + runc},
			"ingressd": {Forbidden: `k8s.io sigs.k8s.io google.golang.org/grpc go.opentelemetry.io`},
			"podrun":   {Forbidden: `k8s.io sigs.k8s.io google.golang.org/grpc github.com/prometheus go.opentelemetry.io`},
			"podshim":  {Forbidden: `.*`, Except: Module + `/(cmd/podshim|internal/runtime/shim)`},
		},
	}
}
