package harness

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// lateNode matches the refusals of a restore for which a node has not listed its data in time.
var lateNode = regexp.MustCompile("may have another copy, but does not answer|does not list its data|does not offer volume")

// Restore runs `wherry restore --yes` with more arguments, and returns what that prints. It repeats the command only if a node was late.
func (d *Cluster) Restore(args string) (out string) {
	d.Helper()
	isLate := func(err error) bool { return lateNode.MatchString(err.Error()) }
	testkit.Retry(d, Patience, isLate, paced(d, func() (err error) {
		if out, err = d.Try(testbed.Client, "", "sh", "-c", "wherry restore --yes "+args+" 2>&1"); err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	}))
	return out
}

// AwaitStamps waits until the nodes have stored the current stamps of some claims. Data that are deleted or replaced earlier may be
// in no restore point.
func (d *Cluster) AwaitStamps(namespace string, names ...string) {
	d.Helper()
	for _, name := range names {
		Eventually(d, func() error { return d.checkStamp(namespace, name) })
	}
}

func (d *Cluster) checkStamp(namespace, name string) error {
	var claim corev1.PersistentVolumeClaim
	if err := d.get(&claim, namespace, "pvc/"+name); err != nil {
		return err
	}
	var v corev1.PersistentVolume
	if err := d.get(&v, namespace, "pv/"+claim.Spec.VolumeName); err != nil {
		return err
	}
	var pods corev1.PodList
	if err := d.get(&pods, namespace, "pods"); err != nil {
		return err
	}
	var stamp claims.Stamp
	signature, text, _ := strings.Cut(v.Annotations[claims.StampAnnotation], " ")
	if err := json.Unmarshal([]byte(text), &stamp); err != nil {
		return fmt.Errorf("read the stamp of claim %s: %w", name, err)
	}
	if stamp.ClaimUID != claim.UID || !isCurrent(stamp, &v, pods.Items) {
		return fmt.Errorf("claim %s has the outdated stamp %s", name, text)
	}
	file := "/volumes/" + v.Name + "/about.json" // some tests set volume-dir to /var/volumes
	_, err := d.Try(stamp.Node, "", "grep", "-qsFe", signature, "/var/lib/wherry/noded/persistent"+file, "/var/volumes"+file)
	return err
}

// isCurrent reports whether a stamp has the node of a volume, the origin of its data, and the images of its running pods.
func isCurrent(stamp claims.Stamp, v *corev1.PersistentVolume, pods []corev1.Pod) bool {
	if claims.Chosen(v) && stamp.Origin != claims.TransferOf(v).ID {
		return false
	}
	isMissing := func(image string) bool { return !slices.Contains(stamp.Images, image) }
	for _, pod := range pods {
		if pod.Status.Phase == corev1.PodRunning && slices.ContainsFunc(claims.ImagesOn(stamp.Claim, &pod), isMissing) {
			return false
		}
	}
	return stamp.Node == claims.Home(v)
}

func (d *Cluster) get(into any, namespace, name string) error {
	out, err := d.Try(testbed.Client, "", "wherry", "-n", namespace, "get", name, "-o", "json")
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), into)
}
