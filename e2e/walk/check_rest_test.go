package walk

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// quietTime is how long the applications' objects must stay unchanged after a round.
	quietTime = time.Second
	// idleTime is how long the whole state must stay unchanged at the end. The loop that applies a file runs twice in that time.
	idleTime = 3 * reapplyInterval
	// freezeLimit is longer than any pause of writers that the cluster may cause: the setting backup-max-pause is 30 s.
	freezeLimit = 40 * time.Second
)

var panicked = regexp.MustCompile(`(?m)^(panic: |fatal error: ).*|\bgoroutine \d+ \[running\]`)

// checkRest runs the check "rest".
func (s *step) checkRest() {
	c := s.cluster
	err := c.await(generous(restLimit), func() error {
		writes, _ := c.watcher.since(time.Now().Add(-quietTime), func(namespace string) bool { return !c.isRetired(namespace) })
		if len(writes) > 0 {
			return fmt.Errorf("%s in namespace %s is still being written", writes[0].object, writes[0].namespace)
		}
		return c.findLeftovers()
	})
	if err != nil {
		s.fail(checkRest, "%v after the applications are back: %v", restLimit, err)
	}
	s.checkLogs()
}

func (s *step) checkLogs() {
	for host, log := range s.cluster.logs() {
		if found := panicked.FindString(log); found != "" {
			s.fail(checkRest, "the daemon of %s has panicked: %s", host, found)
		}
	}
}

// checkIdle checks that the state gets no writes at all. It takes too long for each round.
func (s *step) checkIdle() {
	c := s.cluster
	if slices.ContainsFunc(c.apps, func(a *app) bool { return a.retired }) {
		return
	}
	revision := ""
	since := time.Now()
	err := c.await(generous(restLimit), func() error {
		list, err := c.kube.CoreV1().Namespaces().List(c.t.Context(), metav1.ListOptions{Limit: 1})
		if err != nil {
			return err
		}
		if list.ResourceVersion != revision {
			revision = list.ResourceVersion
			since = time.Now()
		}
		if time.Since(since) < idleTime {
			return fmt.Errorf("the revision has just become %s", revision)
		}
		return nil
	})
	if err != nil {
		s.fail(checkRest, "the idle cluster keeps writing: %v", err)
	}
}

// findLeftovers returns an error if a node has a mount, a loop device, a snapshot or an unfinished volume that nothing needs.
func (c *cluster) findLeftovers() error {
	ctx := c.t.Context()
	pods, err1 := c.kube.CoreV1().Pods("").List(ctx, metav1.ListOptions{})
	claimList, err2 := c.kube.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	var contents struct {
		Items []struct {
			Status struct{ SnapshotHandle string }
		}
	}
	err3 := c.getJSON(ctx, "/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents", &contents)
	loops, err4 := exec.CommandContext(ctx, "losetup", "--noheadings", "--output=BACK-MAJ:MIN,NAME,BACK-FILE").Output()
	if err := errors.Join(err1, err2, err3, err4, c.findLeftoverContainers()); err != nil {
		return err
	}
	needed := neededByPods(pods.Items, claimList.Items)
	for _, content := range contents.Items {
		needed[content.Status.SnapshotHandle] = true
	}
	for _, node := range c.nodeNames() {
		present, err := c.inventory(node, string(loops))
		if err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(present)) {
			if !needed[node+"/"+name] {
				return fmt.Errorf("node %s still has %s", node, present[name])
			}
		}
	}
	return nil
}

// findLeftoverContainers returns an error if a node retains the files and the address of a Compose service whose Service is gone.
func (c *cluster) findLeftoverContainers() error {
	ctx := c.t.Context()
	namespaces, err1 := c.kube.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
	services, err2 := c.kube.CoreV1().Services("").List(ctx, metav1.ListOptions{})
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	uids := map[string]string{}
	for _, n := range namespaces.Items {
		uids[n.Name] = string(n.UID)
	}
	for _, node := range c.nodeNames() {
		root, err := c.root(ctx, node)
		if err != nil {
			return err
		}
		entries, _ := os.ReadDir(path.Join(root, "/var/lib/wherry/noded/instances")) // it may not exist yet
		for _, e := range entries {
			owns := func(s corev1.Service) bool { return strings.HasPrefix(e.Name(), uids[s.Namespace]+"_"+s.Name+"_") }
			if !slices.ContainsFunc(services.Items, owns) {
				return fmt.Errorf("node %s still has the container %s", node, e.Name())
			}
		}
	}
	return nil
}

// neededByPods returns the UIDs of pods and the names of their volumes, each after the node's name and a slash.
func neededByPods(pods []corev1.Pod, claimList []corev1.PersistentVolumeClaim) map[string]bool {
	volumeOf := map[string]string{}
	for _, c := range claimList {
		volumeOf[c.Namespace+"/"+c.Name] = c.Spec.VolumeName
	}
	needed := map[string]bool{}
	for _, p := range pods {
		needed[p.Spec.NodeName+"/"+string(p.UID)] = true
		for _, v := range p.Spec.Volumes {
			if v.PersistentVolumeClaim != nil {
				needed[p.Spec.NodeName+"/"+volumeOf[p.Namespace+"/"+v.PersistentVolumeClaim.ClaimName]] = true
			}
		}
	}
	return needed
}

var (
	// mountOwner matches the mount points of pods and of volumes, with the pod's UID or the volume's name.
	mountOwner = regexp.MustCompile(` /var/lib/(?:kubelet/pods|wherry/noded/volumes|kubelet/plugins/\S+/local.wherry.dev)/([^/ ]+)\S*`)
	liveImage  = regexp.MustCompile(`/` + liveDir + `/([^/]+)/image$`)
)

// inventory describes what a node has, by the name of the pod, volume or snapshot that it is for. loops is the list of losetup.
func (c *cluster) inventory(node, loops string) (map[string]string, error) {
	root, err := c.root(c.t.Context(), node)
	if err != nil {
		return nil, err
	}
	var disk unix.Stat_t
	mounts, err := os.ReadFile(path.Join(path.Dir(root), "mountinfo"))
	if err := errors.Join(err, unix.Stat(root+"/var", &disk)); err != nil {
		return nil, err
	}
	present := map[string]string{}
	for _, mount := range mountOwner.FindAllStringSubmatch(string(mounts), -1) {
		present[mount[1]] = "the mount" + mount[0]
	}
	for line := range strings.Lines(loops) {
		device, description, _ := strings.Cut(strings.TrimSpace(line), " ")
		if device != fmt.Sprintf("%d:%d", unix.Major(disk.Dev), unix.Minor(disk.Dev)) {
			continue
		}
		name := description
		if image := liveImage.FindStringSubmatch(description); image != nil {
			name = image[1]
		}
		present[name] = "the loop device " + strings.TrimSpace(description)
	}
	for _, dir := range []string{snapshotDir, "new"} {
		entries, _ := os.ReadDir(path.Join(root, volumeDir, dir)) // it may not exist yet
		for _, e := range entries {
			name := e.Name()
			if dir != snapshotDir {
				name = path.Join(dir, name) // nothing needs an unfinished volume
			}
			present[name] = path.Join(volumeDir, dir, e.Name())
		}
	}
	for _, name := range unfinishedDirectoryWork(root) {
		present[name] = name
	}
	return present, nil
}

// thawsVolume reports whether the application is down because a volume was left frozen. Only a thaw can tell that without
// blocking, so it waits until no pause can be intended.
func (r *recovery) thawsVolume() bool {
	const fiThaw = 0xc0045878 // FITHAW, which fails for a file system that is not frozen
	for _, claim := range r.app.claims() {
		_, sent, _ := r.app.writerOf(claim).state()
		if r.view == nil || r.view.volume(claim) == nil || min(time.Since(sent), time.Since(r.began)) < generous(freezeLimit) {
			continue
		}
		root, err := r.cluster.root(r.cluster.t.Context(), r.view.node(claim))
		if err != nil {
			continue
		}
		mount := path.Join(root, "/var/lib/kubelet/plugins/kubernetes.io/csi/local.wherry.dev", r.view.volume(claim).Name, "globalmount")
		dir, err := os.Open(mount)
		if err != nil {
			continue // the volume is not mounted
		}
		err = unix.IoctlSetInt(int(dir.Fd()), fiThaw, 0)
		dir.Close()
		if err == nil {
			r.fail(checkRest, "the volume of claim %s was left frozen", claim)
			return true
		}
	}
	return false
}
