package walk

import (
	"fmt"
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

func allHaveBackups(c *cluster, _ *app) bool {
	return !slices.ContainsFunc(c.active(), func(a *app) bool { return !hasBackups(c, a) })
}

func backUpAll(u *call) {
	u.within(backupLimit, testbed.Client, "wherry backup now")
}

// chooseNode returns a node that the bystander does not need.
func (u *call) chooseNode() string {
	return u.choose("node", slices.DeleteFunc(u.cluster.nodeNames(), func(node string) bool { return node == bystanderNode })...)
}

func drain(u *call) {
	node := u.chooseNode()
	u.cluster.drained.Store(node, true)
	u.shell("wherry drain %s --ignore-daemonsets --timeout 30s", node)
	u.round.afterFaults(func(u *call) { u.must(u.shell("wherry uncordon %s", node)) })
}

// powerOffUntilReported switches a node off, and checks that status names each application that is down for that reason.
func (u *call) powerOffUntilReported(node string) {
	c := u.cluster
	u.do("power-off "+node, c.bed.PowerOff(c.t.Context(), node))
	u.note("sleep 30")
	for _, a := range c.active() {
		s := u.round.steps[a.name]
		if !slices.ContainsFunc(a.claims(), func(claim string) bool { return s.before.node(claim) == node }) {
			continue
		}
		err := c.await(silenceLimit, func() error {
			problems, err := s.problems(time.Now().Add(-time.Second))
			if err == nil && len(problems) == 0 {
				err = fmt.Errorf("it has no problem for %s", a.name)
			}
			return err
		})
		if err != nil {
			s.fail(checkTruth, "node %s has been off for %v, and status does not say so: %v", node, silenceLimit, err)
		}
	}
}

func switchOff(u *call) {
	node := u.chooseNode()
	u.powerOffUntilReported(node)
	u.do("power-on "+node, u.cluster.bed.PowerOn(u.cluster.t.Context(), node))
}

// printedRestore matches the commands that `cluster nodes remove` prints, with their namespace.
var printedRestore = regexp.MustCompile(`(?m)^  (wherry -n (\S+) restore\b.*)$`)

// removeNode replaces a machine that is lost for good.
func removeNode(u *call) {
	c := u.cluster
	node := u.chooseNode()
	added, err := c.bed.Add(c.t.Context(), testbed.RoleNode)
	if !u.do("add node", err) {
		return
	}
	u.powerOffUntilReported(node)
	c.mu.Lock()
	c.nodes = append(slices.DeleteFunc(c.nodes, func(name string) bool { return name == node }), added.Name)
	c.mu.Unlock()
	c.loosen(u) // the end of the round gives the new node its ballast
	r := u.shell("wherry cluster nodes remove %s", node)
	u.must(r)
	for _, s := range u.round.steps {
		s.change(func(i *intent) { i.lostNode = node })
		s.disturb() // a Compose project needs another node
	}
	for _, printed := range printedRestore.FindAllStringSubmatch(r.stdout, -1) {
		if !c.isRetired(printed[2]) {
			owner := u.as(printed[2])
			owner.must(owner.shell("%s", printed[1]))
		}
	}
	// A state from before the removal would not know the new node.
	u.round.afterRecovery(func(u *call) {
		u.must(u.within(backupLimit, testbed.Client, "wherry backup now cluster"))
	})
}

// restoreState loses the disks of all members. The nodes keep their disks.
func restoreState(u *call) {
	c := u.cluster
	for _, s := range u.round.steps {
		s.disturb()
	}
	for _, member := range c.members {
		u.do("kill "+member, c.bed.Kill(c.t.Context(), member, ""))
		u.must(u.on(member, "rm -rf /var/lib/wherry/controld /etc/wherry/admin.kubeconfig"))
	}
	first := c.members[0]
	if !u.must(u.on(first, "wherry cluster restore --repository $PWD/repository --passphrase-file %s", passphraseFile)) {
		return
	}
	u.do("start "+first, c.bed.Start(c.t.Context(), first, ""))
	for _, member := range c.members[1:] {
		u.rejoin(member, first)
	}
	u.endRestoredDrains()
}

// endRestoredDrains uncordons the nodes that are cordoned again because a backup has saved the state during their drain.
func (u *call) endRestoredDrains() {
	c := u.cluster
	var nodes *corev1.NodeList
	err := c.await(harness.Patience, func() (err error) {
		nodes, err = c.kube.CoreV1().Nodes().List(c.t.Context(), metav1.ListOptions{})
		return err
	})
	if err != nil {
		u.fail(checkRemedies, "the cluster does not come back: %v", err)
		return
	}
	for _, node := range nodes.Items {
		if _, drained := c.drained.Load(node.Name); drained && node.Spec.Unschedulable {
			u.must(u.shell("wherry uncordon %s", node.Name))
		}
	}
}

// takeOver loses the voter, which then returns as the standby.
func takeOver(u *call) {
	c := u.cluster
	ctx := c.t.Context()
	voter := c.leader()
	standby := c.members[1-slices.Index(c.members, voter)]
	u.do("power-off "+voter, c.bed.PowerOff(ctx, voter))
	if !u.must(u.on(standby, "wherry cluster takeover --yes")) {
		return
	}
	u.do("power-on "+voter, c.bed.PowerOn(ctx, voter))
	u.must(u.on(voter, "while pgrep -x controld; do sleep 0.2; done; controld leave"))
	u.rejoin(voter, standby)
}

// rejoin makes a machine without data a member again.
func (u *call) rejoin(member, leader string) {
	c := u.cluster
	flags := ""
	if c.hasStandby {
		flags = " --standby"
	}
	if err := c.await(harness.Patience, c.checkLeader); err != nil {
		u.fail(checkRemedies, "the cluster does not come back: %v", err)
		return
	}
	u.must(u.shell("(umask 077; wherry cluster token create --role control >token)"))
	if u.must(u.on(member, "controld join %s:7443%s --token-file token", leader, flags)) {
		u.do("start "+member, c.bed.Start(c.t.Context(), member, ""))
	}
}

// checkLeader returns an error unless the cluster has a leader, and all members that it lists answer.
func (c *cluster) checkLeader() error {
	status, err := c.status(time.Now())
	for _, m := range status.GetMembers() {
		if !m.GetReachable() {
			return fmt.Errorf("member %s does not answer", m.GetName())
		}
	}
	return err
}
