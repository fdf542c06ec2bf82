package problems

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/level"
)

// theCluster is the key of findings about the cluster as a whole.
var theCluster = api.Key{Resource: Members}

func nodeKey(name string) api.Key { return keyOf(nodes, "", name) }

func (f *finder) noLeader() {
	var up, down []string
	since := time.Time{}
	for _, m := range f.Members {
		if m.Answers && m.Voter {
			up = append(up, m.Name)
		} else if m.Voter {
			down, since = append(down, m.Name), later(since, m.Since)
		}
	}
	const effect = "Pods keep running, but nothing can be changed"
	var one *Finding
	if len(up) > len(down) || len(down) == 0 {
		one = f.add(theCluster, "NoLeader", since, "most members answer, but they have elected no leader. %s", effect).
			run("Look for a slow disk or a blocked port 7443", "ssh %s journalctl -u controld -e", append(up, "MEMBER")[0])
	} else {
		one = f.add(theCluster, "NoMajority", since, "only %d of %d members answer (missing: %s). %s", len(up), len(up)+len(down),
			strings.Join(down, ", "), effect).
			run("If they are lost for good, stop controld on a survivor and run `wherry cluster recover` there. Otherwise switch them on, "+
				"or start their daemons", "ssh %s sudo systemctl restart controld", down[0])
	}
	one.critical().brief = "the control plane has no leader. " + effect
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (f *finder) members() {
	voters, answering, since := 0, 0, time.Time{}
	for _, m := range f.Members {
		switch key := keyOf(Members, "", m.Name); {
		case !m.Answers:
			f.add(key, "MemberLost", m.Since, "it does not answer at %s; the cluster stops if half of its members are lost", m.Address).
				run("If it is lost for good, run `wherry cluster members remove "+m.Name+"`. Otherwise switch it on, or start its daemon",
					"ssh %s sudo systemctl restart controld", m.Name).under(f.find(nodeKey(m.Name), ""))
		case m.Unwritable != "":
			f.add(key, "MemberDiskFull", m.Since, "%s", m.Unwritable).about("disk").critical().
				run("Find out what fills the disk", "ssh %s sudo du -xh -t 1G /var", m.Name).under(f.find(nodeKey(m.Name), "disk"))
		case m.AuthenticationInvalid:
			f.add(key, "MemberConfigInvalid", m.Since, "its authentication-config is invalid, so it would not start again").about("config").
				run("Correct the file; the log names the mistake", "ssh %s sudo journalctl -u controld -g authentication-config", m.Name)
		case m.Slow != "":
			f.add(key, "MemberDiskSlow", m.Since, "%s", m.Slow).about("disk").
				run("Stop what keeps the disk busy, use an SSD, or look for disk errors", "ssh %s sudo dmesg --level=err,warn", m.Name)
		}
		if since = later(since, m.Since); m.Voter {
			voters++
		}
		if m.Answers {
			answering++
		}
	}
	if voters == 2 && answering == 2 {
		f.add(theCluster, "TwoMembers", since, "it has two members, and stops if either fails").about("members").
			fix("Join a third member", "cluster token create --role control --print-join-command").Routine = true
	}
}

func (f *finder) nodes() {
	for key, n := range each[*corev1.Node](f, nodes, "") {
		f.allNodes = append(f.allNodes, n)
		if _, connected := f.Nodes[n.Name]; !connected && slices.Contains(f.recovery.Awaited, n.Name) {
			f.count(nodes, "", false)
			f.add(key, "NodeLost", time.Time{}, "it has not returned since the cluster was restored").critical().
				fix("To do without it, run `wherry cluster nodes remove "+n.Name+"`. Otherwise join a machine in its place",
					"cluster token create --role node --print-join-command")
			continue
		}
		if f.count(nodes, "", placement.NodeReady(n)); !placement.NodeReady(n) {
			f.nodeDown(key, n)
			continue
		}
		for _, c := range n.Status.Conditions {
			if c.Status == corev1.ConditionTrue {
				f.nodeCondition(key, c)
			}
		}
		if n.Annotations[claims.LocalCapacity] != "0" {
			continue
		}
		if e := f.event(&metav1.ObjectMeta{UID: types.UID(n.Name)}, corev1.EventTypeWarning); e.Reason == "VolumeDirMissing" &&
			f.recent(e.LastTimestamp.Time, time.Hour) {
			f.add(key, e.Reason, e.FirstTimestamp.Time, "the disk with the data of its claims is not mounted").about("volumes").critical().
				run("Mount it", "ssh %s sudo mount -a", n.Name)
		}
	}
}

func (f *finder) nodeDown(key api.Key, n *corev1.Node) {
	c := corev1.NodeCondition{LastTransitionTime: n.CreationTimestamp}
	if i := slices.IndexFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady }); i >= 0 {
		c = n.Status.Conditions[i]
	}
	if c.Status == corev1.ConditionFalse {
		f.add(key, "NodeNotReady", c.LastTransitionTime.Time, "it is not ready: %s", c.Message).critical().
			run("Read its log", "ssh %s journalctl -u noded -e", n.Name).Quiet = f.recent(c.LastTransitionTime.Time, moment)
		return
	}
	f.add(key, "NodeLost", c.LastTransitionTime.Time, "it does not answer: the machine is off or cut off, or noded has stopped").critical().
		run("If it is lost for good, run `wherry cluster nodes remove "+n.Name+"`. Otherwise switch it on, or start its daemon",
			"ssh %s sudo systemctl restart noded", n.Name)
}

func (f *finder) nodeCondition(key api.Key, c corev1.NodeCondition) {
	add := func(aspect, what string) *Finding {
		return f.add(key, string(c.Type), c.LastTransitionTime.Time, "%s: %s", what, c.Message).under(f.find(key, aspect)).about(aspect)
	}
	switch {
	case c.Type == assignment.DiskUnwritable:
		add("disk", "it cannot write to its disk").critical().
			run("Free some space if the disk is full, or reboot if it has errors", "ssh %s 'df -h; sudo dmesg --level=err'", key.Name)
	case c.Type == corev1.NodeDiskPressure:
		add("disk", "its disk is nearly full, so it gets no new pods").run("Find out what fills it", "ssh %s sudo du -xh -t 1G /var",
			key.Name)
	case c.Type == corev1.NodeMemoryPressure:
		add("memory", "it is short of memory, and may evict pods").fix("Limit or move the largest pods", "top pods -A --sort-by=memory")
	case c.Type == corev1.NodePIDPressure:
		add("processes", "it is short of process IDs").run("Find the pod with the most processes", "ssh %s systemd-cgtop -t -n 1", key.Name)
	case c.Type == corev1.NodeNetworkUnavailable, c.Reason == "AssignmentStale":
		add("network", "it cannot apply changes").critical().run("Read its log", "ssh %s journalctl -u noded -e", key.Name)
	}
}

// clocks compares each clock with the median of all machines, since the observer's own clock may be wrong.
func (f *finder) clocks() {
	type clock struct {
		key   api.Key
		skew  time.Duration
		since time.Time
	}
	var all []clock
	for _, n := range f.allNodes {
		if v, ok := f.Nodes[n.Name]; ok && placement.NodeReady(n) {
			all = append(all, clock{nodeKey(n.Name), v.Skew, v.SkewSince})
		}
	}
	for _, m := range f.Members {
		if _, isNode := f.Nodes[m.Name]; m.Answers && !isNode {
			all = append(all, clock{keyOf(Members, "", m.Name), m.Skew, m.Since})
		}
	}
	slices.SortStableFunc(all, func(a, b clock) int { return cmp.Compare(a.skew, b.skew) })
	for _, c := range all {
		median := slices.MinFunc([]time.Duration{all[(len(all)-1)/2].skew, all[len(all)/2].skew},
			func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) })
		if off := c.skew - median; off.Abs() >= assignment.MaxSkew {
			f.add(c.key, "ClockSkew", c.since, "its clock is %s %s the other machines, which disturbs certificates and schedules",
				duration.HumanDuration(off.Abs()), map[bool]string{true: "ahead of", false: "behind"}[off > 0]).about("clock").
				run("Turn on time synchronization", "ssh %s sudo timedatectl set-ntp true", c.key.Name)
		}
	}
}

func (f *finder) upgrade() {
	versions, possible, since := map[string]string{}, f.snap.Level(), time.Time{}
	for _, n := range f.allNodes {
		if placement.NodeReady(n) && metav1.HasAnnotation(n.ObjectMeta, level.Annotation) {
			versions[n.Status.NodeInfo.KubeletVersion] = "node " + n.Name
		}
	}
	for _, m := range f.Members {
		if m.Answers {
			versions[m.Version], possible, since = "member "+m.Name, max(possible, m.Level), later(since, m.Since)
		}
	}
	var examples []string
	for _, v := range slices.Sorted(maps.Keys(versions)) {
		examples = append(examples, versions[v]+" runs "+v)
	}
	if len(versions) > 1 {
		f.add(theCluster, "UpgradeUnfinished", since, "its machines run different versions: %s",
			strings.Join(examples, ", ")).about("upgrade").
			fix("Install the same package on all machines of this list", "cluster upgrade").Routine = true
	} else if possible > f.snap.Level() {
		f.add(theCluster, "UpgradeUnfinished", since, "all machines are upgraded, but the new formats are not in use yet").about("upgrade").
			fix("Finish the upgrade, which cannot be undone", "cluster upgrade --finish").Routine = true
	}
}

func (f *finder) receivers() {
	for _, name := range slices.Sorted(maps.Keys(f.Receivers)) {
		r := f.Receivers[name]
		f.add(keyOf("secrets", metav1.NamespaceSystem, name), "AlertsFailing", r.Since, "this receiver of alerts fails: %s", r.Error).
			run("Repair or remove the receiver, and try it", "wherry alerts test")
	}
}
