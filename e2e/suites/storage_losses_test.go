package suites

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// viewer is a pod without a controller. It is deleted with its node, and the next apply creates it again.
const viewer = `---
apiVersion: v1
kind: Pod
metadata: {name: viewer}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: main, image: ` + harness.BusyboxImage + `, command: [sleep, "100000"], volumeMounts: [{name: data, mountPath: /data}]}
  volumes: [{name: data, persistentVolumeClaim: {claimName: photos}}]
`

// loss is a cluster that loses a disk or machines. Each of its sites has the application photos on n1.
type loss struct {
	*harness.Cluster
	sites []fixture.Site
}

// lossProcedure is a procedure of the manual whose steps concern all sites at once.
type lossProcedure struct {
	name           string
	members, nodes int
	manifests      string
	// before runs before the sites are created, and save while their data are "saved". Both may be nil.
	before, save func(*loss)
	// steps has the accident, and then the steps of the manual. The API answers after each.
	steps []func(*loss)
	want  string
	// check may be nil.
	check func(fixture.Site)
}

// TestOffsiteLosses follows the procedures for a lost disk, node, member and cluster.
func TestOffsiteLosses(t *testing.T) {
	for i, p := range []lossProcedure{
		{
			name: "a disk is not mounted", members: 1, nodes: 1, manifests: fixture.Photos + viewer,
			steps: []func(*loss){(*loss).loseDisk, (*loss).mountDisk},
			want:  "newest",
		},
		{
			name: "a system was installed anew", members: 1, nodes: 1, manifests: fixture.Photos + viewer,
			steps: []func(*loss){(*loss).loseSystem, (*loss).awaitLostNode, (*loss).replaceNode},
			want:  "newest",
		},
		{
			name: "a disk is lost", members: 1, nodes: 1, manifests: fixture.Photos + viewer,
			save:  (*loss).backUp,
			steps: []func(*loss){(*loss).loseDisk, (*loss).replaceDisk, (*loss).restoreClaims},
			want:  "saved",
		},
		{
			name: "a machine is lost for good", members: 1, nodes: 2, manifests: fixture.Photos + viewer,
			save:  (*loss).backUp,
			steps: []func(*loss){(*loss).loseNode, (*loss).removeNode, (*loss).restoreClaims},
			want:  "saved",
		},
		{
			name: "a member is lost", members: 3, nodes: 1, manifests: fixture.Photos,
			steps: []func(*loss){(*loss).loseMember, (*loss).replaceMember},
			want:  "newest",
		},
		{
			name: "the state is older than the claim", members: 1, nodes: 1, manifests: fixture.Photos,
			before: (*loss).exportState,
			steps:  []func(*loss){(*loss).restoreExport, (*loss).undeleteClaims},
			want:   "newest",
		},
		{
			name: "everything is lost, and fewer machines return", members: 1, nodes: 2, manifests: fixture.Photos + viewer,
			save:  (*loss).backUpBeforeMusic,
			steps: []func(*loss){(*loss).restoreCluster, (*loss).joinSecondNode, (*loss).removeNode},
			want:  "saved",
			check: func(s fixture.Site) { s.AwaitPod("deploy/music") },
		},
	} {
		t.Run(p.name, func(t *testing.T) { p.follow(t, fmt.Sprint("loss", i)) })
	}
}

// follow runs the procedure in a cluster of its own. That has a site for each step, whose manifests are applied after that step.
func (p lossProcedure) follow(t *testing.T, name string) {
	l := &loss{Cluster: harness.WithBusybox(t, harness.OwnBed(t, name, p.members, p.nodes, ""))}
	l.Sh(testbed.Client, fixture.Unscheduled)
	for i := range p.steps {
		s := fixture.Site{Cluster: l.Cluster, Namespace: fmt.Sprint("apply-after-step-", i+1), Manifests: p.manifests}
		s.Do("wherry create namespace " + s.Namespace)
		l.sites = append(l.sites, s)
	}
	if p.before != nil {
		p.before(l)
	}
	l.Sh(testbed.Client, "wherry cordon -l kubernetes.io/hostname; wherry uncordon n1")
	for _, s := range l.sites {
		s.Soon(testbed.Client, "", "wherry", "-n", s.Namespace, "get", "serviceaccount/default")
		s.Sync()
	}
	l.write("saved")
	l.Sh(testbed.Client, "wherry uncordon -l kubernetes.io/hostname")
	if p.save != nil {
		p.save(l)
	}
	l.write("newest")
	for i, step := range p.steps {
		step(l)
		l.sites[i].Sync()
	}
	for _, s := range l.sites {
		t.Run(s.Namespace, func(t *testing.T) {
			s := s.In(t)
			s.Reads(p.want)
			s.Sync() // a pod without a controller may have gone with its node
			s.Matches(harness.GitOps)
			if p.check != nil {
				p.check(s)
			}
		})
	}
}

func (l *loss) write(text string) {
	for _, s := range l.sites {
		s.Write(text)
		s.Do("wherry exec deploy/photos -- sync")
		s.AwaitStamps(s.Namespace, "photos")
	}
}

func (l *loss) backUp() {
	fixture.NewS3(l.Cluster)
	l.Sh(testbed.Client, "wherry backup configure "+fixture.S3Address+fixture.S3Flags+"; wherry backup now")
}

// backUpBeforeMusic backs up, and then adds an application to the manifests. The restored cluster lacks it, so an apply
// creates its claim, perhaps on a node that will not return.
func (l *loss) backUpBeforeMusic() {
	// The lost nodes count as ready, however long the test takes.
	l.Sh(testbed.Client, `wherry -n kube-system patch configmap wherry -p 'data: {node-monitor-grace-period: 1h}'`)
	l.backUp()
	const onFirstNode = `
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}}
      containers:`
	for i := range l.sites {
		l.sites[i].Manifests += "---" + strings.NewReplacer("photos", "music", "\n      containers:", onFirstNode).Replace(fixture.Photos)
	}
}

const volumeDir = "/var/lib/wherry/noded/persistent"

// loseDisk restarts n1 without the directory of its volumes.
func (l *loss) loseDisk() {
	l.Check(l.Bed.Kill(l.Context(), "n1", ""))
	l.Sh("n1", "mv "+volumeDir+" /var/lib/wherry/disk; sync")
	l.loseNode()
	l.Check(l.Bed.PowerOn(l.Context(), "n1"))
	l.Says(testbed.Client, "mount the disk", "wherry", "get", "events", "-A", "--field-selector=reason=VolumeDirMissing")
}

func (l *loss) mountDisk() {
	l.Sh("n1", "mkdir -p "+volumeDir+"; mount --bind /var/lib/wherry/disk "+volumeDir)
}

func (l *loss) replaceDisk() { l.Sh("n1", "mkdir -p "+volumeDir+"/volumes") }

func (l *loss) restoreClaims() {
	for _, s := range l.sites {
		l.Log(s.Do("wherry restore pvc/photos --yes"))
	}
}

// loseSystem leaves nothing of n1 but its volumes.
func (l *loss) loseSystem() {
	l.Check(l.Bed.Kill(l.Context(), "n1", ""))
	l.Sh("n1", "noded clean; find /var/lib/wherry/noded -mindepth 1 -maxdepth 1 ! -name persistent -exec rm -r {} +")
}

func (l *loss) awaitLostNode() {
	l.Sh(testbed.Client, `wherry -n kube-system patch configmap wherry -p 'data: {node-monitor-grace-period: 10s}'`)
	l.Sh(testbed.Client, "wherry wait --timeout=5m --for=condition=Ready=Unknown node/n1")
}

func (l *loss) replaceNode() { l.join("n1", "--replace n1") }

// join joins a node with a token that has the flags, and gives it the image.
func (l *loss) join(node, flags string) {
	token := l.On(testbed.Client, "", strings.Fields("wherry cluster token create --role node "+flags)...)
	l.On(node, token, "sh", "-c", "umask 077; cat >/run/token; noded join c1:7443 --token-file /run/token")
	l.Start(node)
	l.AwaitSession(node)
	archive, err := os.ReadFile(harness.BusyboxArchive(l.T))
	l.Check(err)
	l.Wherry(string(archive), "image", "import", "-", "--node", node)
}

func (l *loss) loseNode() { l.Check(l.Bed.PowerOff(l.Context(), "n1")) }

func (l *loss) removeNode() {
	l.Log(l.Sh(testbed.Client, "wherry cluster nodes remove n1"))
	l.Soon(testbed.Client, "", "sh", "-c", `pods=$(wherry get pods -A -o name --field-selector=spec.nodeName=n1) && test -z "$pods"`)
}

func (l *loss) loseMember() {
	l.Check(l.Bed.Kill(l.Context(), "c3", ""))
	l.Written("after-the-loss")
}

func (l *loss) replaceMember() {
	l.Sh("c3", "controld leave")
	l.Rejoin("c1", "", "c3")
}

func (l *loss) exportState() {
	l.Sh("c1", "wherry cluster backup state --passphrase-file - <<<secret")
}

func (l *loss) restoreExport() {
	l.Lose("c1")
	l.Sh("c1", "wherry cluster restore state --passphrase-file - <<<secret")
	l.Start("c1")
	for _, s := range l.sites {
		l.Says(testbed.Client, "retained, volume", "wherry", "-n", s.Namespace, "volume", "list")
	}
}

func (l *loss) undeleteClaims() {
	l.Says(testbed.Client, "ClaimAwaitsChoice", "sh", "-c", "wherry -n "+l.sites[0].Namespace+" status || true") // no pod starts empty
	for _, s := range l.sites {
		l.Log(s.Do("wherry restore pvc/photos --yes"))
	}
}

// restoreCluster wipes all machines, and restores the state on c1.
func (l *loss) restoreCluster() {
	l.loseNode()
	l.Check(l.Bed.Kill(l.Context(), "n2", ""))
	l.Sh("n2", "noded clean --data; rm -rf /var/lib/wherry/*")
	l.Lose("c1")
	l.Sh("c1", "wherry cluster restore --repository "+fixture.S3Address+fixture.S3Flags)
	l.Start("c1")
	l.Written("after-the-restore")
}

func (l *loss) joinSecondNode() {
	l.sites[0].Do("wherry wait --timeout=5m --for=jsonpath={.status.phase}=Bound pvc/music")
	l.join("n2", "")
}
