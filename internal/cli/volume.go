package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// volumeCommands holds what the commands below `wherry volume` share.
type volumeCommands struct{ *session }

func volumeCommand(s *session) *cobra.Command {
	c := &volumeCommands{session: s}
	root := &cobra.Command{
		Use:   "volume",
		Short: "Import, export, move, replicate, snapshot and undelete the data of claims",
		Long: "Import, export, move, replicate, snapshot and undelete the data of PersistentVolumeClaims. `wherry backup` " +
			"backs them up every night.\n\n" +
			"These commands are for claims of the classes local and replicated, whose data are on the disks of " +
			"the nodes. All but snapshot need the rights of an administrator. Other storage has tools of its own.",
		Example: "  wherry volume list\n  wherry volume import data /srv/data\n  wherry volume move data n2",
	}
	root.AddCommand(c.volumeList(), c.volumeImport(), c.volumeExport(), c.volumeMove(), c.volumeReplicate(), c.volumePromote(),
		c.volumeSnapshot(), c.volumeRevert(), c.volumeAdopt(), c.volumeUndelete(), c.volumePurge())
	return root
}

const (
	claimsResource = "persistentvolumeclaims"
	nodesResource  = "nodes"
)

// volumes gives access to claims and their data. The default namespace is the kubeconfig's.
type volumes struct {
	kube        kubernetes.Interface
	namespace   string
	api         *url.URL
	transport   http.RoundTripper
	out, errOut io.Writer
	line        *statusLine
	// progress is set for a long command.
	progress *progress
}

func (s *session) volumes() (*volumes, error) {
	config, err := s.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	v := &volumes{out: s.Out, errOut: s.ErrOut, line: &s.line}
	v.namespace, _, err = s.flags.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	v.kube, err = kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	v.api, _, err = rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, err
	}
	v.transport, err = rest.TransportFor(config)
	return v, err
}

// long runs a command that has the flag --timeout and shows its progress.
func (c *volumeCommands) long(label string, timeout time.Duration, do func(*volumes) error) error {
	if timeout <= 0 {
		return fmt.Errorf("--timeout must be a duration such as 1h, not %v", timeout)
	}
	v, err := c.volumes()
	if err != nil {
		return err
	}
	v.progress = c.transfer(label)
	defer v.progress.Done()
	return do(v)
}

// show says how far a long command has come.
func (v *volumes) show(detail string) {
	if v.progress != nil {
		v.progress.Set(detail)
	}
}

// node returns a client for the data on a node. The API passes the requests on.
func (v *volumes) node(name string) volumedata.Node {
	return volumedata.Node{Name: name, URL: v.api.JoinPath("api/v1/nodes", name, "proxy"), Transport: v.transport}
}

// local returns a claim and its volume, which must be of the built-in driver. If only the volume is the
// reason for an error, it returns the claim too.
func (v *volumes) local(
	ctx context.Context, name string,
) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	claim, err := v.kube.CoreV1().PersistentVolumeClaims(v.namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, nil, err
	}
	pv, err := claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) {
		return v.volume(ctx, name)
	})
	switch {
	case errors.Is(err, claims.ErrNoVolume):
		return claim, nil, fmt.Errorf("claim %s: %w: it gets one when a pod uses it", name, err)
	case err != nil:
		return claim, nil, fmt.Errorf("claim %s: %w", name, err)
	case claims.Handle(pv) != pv.Name:
		return claim, nil, fmt.Errorf(
			"claim %s is not on the disk of a node, but on other storage (class %q): use the tools of that "+
				"storage",
			name, claims.ClassOf(claim))
	}
	return claim, pv, nil
}

func (v *volumes) volume(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	return v.kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
}

// lost reports whether a node no longer belongs to the cluster.
func (v *volumes) lost(ctx context.Context, node string) (bool, error) {
	_, err := v.kube.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return true, nil
	}
	return false, err
}

// look returns an error if a node has no data of a volume, or if pods use the volume.
func (v *volumes) look(ctx context.Context, node, volume string) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return v.node(node).Check(ctx, volume)
}

// users returns the pods that use a claim.
func (v *volumes) users(ctx context.Context, claim string) ([]corev1.Pod, error) {
	pods, err := v.kube.CoreV1().Pods(v.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(pods.Items, func(p corev1.Pod) bool { return !uses(&p, claim) }), nil
}

func uses(p *corev1.Pod, claim string) bool {
	named := func(u claims.Use) bool { return u.Claim == claim }
	return !podstate.Done(p) && slices.ContainsFunc(claims.OfPod(p), named)
}

// usage returns the total size of the local volumes on each node, in bytes.
func (v *volumes) usage(ctx context.Context) (map[string]int64, error) {
	pvs, err := v.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return claims.LocalUsage(slices.Values(pointers(pvs.Items))), nil
}

// demand is what a volume needs of its node.
type demand struct {
	bytes      int64
	replicated bool
	// undeletes names the data in the node's trash that the volume gets, and whose space it has already.
	undeletes string
}

// demandOf returns the demand of an existing volume.
func demandOf(pv *corev1.PersistentVolume) demand {
	return demand{bytes: pv.Spec.Capacity.Storage().Value(), replicated: claims.Replicated(pv)}
}

// place returns the node for a new volume: given if it is set, else preferred if that node has room, else
// the node with the most free space.
func (v *volumes) place(ctx context.Context, given, preferred string, need demand) (string, error) {
	used, err := v.usage(ctx)
	if err != nil {
		return "", err
	}
	if given != "" {
		n, err := v.kube.CoreV1().Nodes().Get(ctx, given, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		free, _ := claims.LocalRoom(n, used[n.Name])
		return given, fits(n, free+claims.UnclaimedOn(n).HeldBy(need.undeletes), need)
	}
	nodes, err := v.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", err
	}
	var best string
	var most int64
	for i := range nodes.Items {
		n := &nodes.Items[i]
		free, _ := claims.LocalRoom(n, used[n.Name])
		switch {
		case n.Spec.Unschedulable || fits(n, free, need) != nil:
		case n.Name == preferred:
			return preferred, nil
		case free > most:
			best = n.Name
			most = free
		}
	}
	if best == "" && need.replicated {
		return "", fmt.Errorf("no node that is ready has %s free and can hold replicated volumes: `wherry doctor` on a node says "+
			"what that node lacks", size(need.bytes))
	}
	if best == "" {
		return "", fmt.Errorf("no node that is ready has %s free for volumes", size(need.bytes))
	}
	return best, nil
}

// fits returns an error if a node is not ready or, with free bytes left, does not meet a demand.
func fits(n *corev1.Node, free int64, need demand) error {
	if !placement.NodeReady(n) {
		return fmt.Errorf("node %s is not ready", n.Name)
	}
	if free < need.bytes {
		return fmt.Errorf("node %s has only %s free for volumes, and the volume needs %s%s",
			n.Name, size(max(free, 0)), size(need.bytes), claims.ProtectedHint(n, free, need.bytes))
	}
	if need.replicated {
		return holdsReplicas(n)
	}
	return nil
}

func pointers[T any](items []T) []*T {
	out := make([]*T, len(items))
	for i := range items {
		out[i] = &items[i]
	}
	return out
}
