package suites

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestOffsiteWayBack follows the procedures that need backups, and restores objects of every kind.
func TestOffsiteWayBack(t *testing.T) {
	d := harness.WithBusybox(t, harness.NewBed(t, "wayback", 1, 1, ""))
	d.Sh("n1", "mkdir /var/usb")
	d.Sh(testbed.Client, fixture.Unscheduled)
	d.Sh(testbed.Client, "wherry backup configure --passphrase-file - n1:/var/usb <<<secret")
	const deleteNamespace = "wherry delete namespace $(wherry get pvc photos -o jsonpath={.metadata.namespace})"
	const purge = "; wherry wait --timeout=5m --for=delete pv/$volume; wherry volume purge photos"
	d.Wherry(gadgetDefinition, "apply", "-f", "-")
	d.Sh(testbed.Client, "wherry wait --timeout=5m --for=condition=Established crd/gadgets.example.com")
	t.Run("every kind on the server's side", func(t *testing.T) { roundTripOnServer(everyKind(t, d, "server-side")) })
	t.Run("every kind on the client's side", func(t *testing.T) { roundTripOnClient(everyKind(t, d, "client-side")) })
	fixture.FollowManual(d, "backup", []fixture.Procedure{
		{Name: "a namespace was deleted", Steps: []string{deleteNamespace, fixture.Choosing("wherry restore --yes", "deleted")},
			Want: "newest"},
		{Name: "a claim was deleted long ago", Steps: []string{
			fixture.DeleteApplication + purge,
			"wherry restore pvc/photos --to last-backup --yes",
		}, Want: "saved"},
		{Name: "a program has destroyed its data", Steps: []string{"true", "wherry restore pvc/photos --to $backup --yes"},
			Want: "saved"},
	}, func() { d.Sh(testbed.Client, "wherry backup now") })
}

const gadgetDefinition = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Gadget, plural: gadgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`

// everyKind returns a site whose manifests have objects of every kind. Its namespace exists, and is empty.
func everyKind(t *testing.T, d *harness.Cluster, name string) fixture.Site {
	s := fixture.Site{Cluster: d, Namespace: name,
		Manifests: string(harness.Must(os.ReadFile("../testdata/wayback/everykind.yaml"))(t))}.In(t)
	transient := []string{"Event", "Lease", "PodCertificateRequest"}
	served := s.Do("wherry api-resources --namespaced --verbs=create,list --no-headers | awk '{ print $NF }'")
	for kind := range strings.FieldsSeq(served) {
		if !slices.Contains(transient, kind) && !strings.Contains(s.Manifests, "\nkind: "+kind+"\n") {
			t.Errorf("everykind.yaml lacks the kind %s", kind)
		}
	}
	s.Do("wherry create namespace " + name + "; wherry wait --timeout=5m --for=create serviceaccount/default")
	return s
}

// backUpAndDelete backs up the site of everyKind, and deletes its namespace.
func backUpAndDelete(s fixture.Site) {
	s.Helper()
	s.Do("wherry wait --timeout=5m --for=condition=Ready pod/a")
	s.AwaitStamps(s.Namespace, "a")
	s.Do("wherry backup now a; wherry backup now cluster")
	s.Do("wherry delete --timeout=5m namespace " + s.Namespace)
}

// roundTripOnServer restores objects that were applied on the server's side. The claim comes from the trash.
func roundTripOnServer(s fixture.Site) {
	s.Sync()
	port := s.Do("wherry get service a -o jsonpath={.spec.ports[1].nodePort}")
	backUpAndDelete(s)
	s.Sh(testbed.Client, "wherry -n default create service nodeport taker --tcp=80 --node-port="+port)
	s.Prints(`(?s)service/a gets new values for [^\n]*spec.ports\[1\].nodePort.*restored volume`,
		"wherry restore --yes -n "+s.Namespace)
	s.Matches(harness.GitOps)

	s.Manifests = regexp.MustCompile(`(?m)^.* # later\n`).ReplaceAllString(s.Manifests, "")
	s.Manifests = strings.ReplaceAll(s.Manifests, `keep: "1"`, `keep: "2"`)
	s.Send("apply --server-side --field-manager=gitops") // without a conflict
	left := regexp.MustCompile(`drop|hostNetwork|DEBUG|automountServiceAccountToken`).FindAllString(s.Send("get -o yaml"), -1)
	if len(left) > 0 {
		s.Errorf("the fields %q were removed from the manifests, and have stayed", left)
	}
}

// roundTripOnClient restores objects that were applied on the client's side. The claim comes from its backup.
func roundTripOnClient(s fixture.Site) {
	s.Send("apply")
	backUpAndDelete(s)
	s.Prints("restored backup", "wherry restore --to last-backup --yes -n "+s.Namespace)
	s.Matches("")
}
