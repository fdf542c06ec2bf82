package health_test

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
)

// c2Answers returns a step after which member c2 describes itself in a certain way.
func c2Answers(answer *internalv1.VersionResponse) func(*testCluster) {
	return onMachines(func(m *machines) { m.members["c2"].answer = answer })
}

// membersDown returns a step after which exactly the named members are down.
func membersDown(names ...string) func(*testCluster) {
	return onMachines(func(m *machines) {
		for name, each := range m.members {
			each.down = slices.Contains(names, name)
		}
	})
}

func identityKey(role, name string) api.Key {
	return api.Key{Resource: seal.Identities, Name: role + ":" + name}
}

// joining returns a step that pins a machine's key. That must be no problem while the machine may still be starting.
func joining(role, name string) func(*testCluster) {
	return func(c *testCluster) {
		identity := map[string]any{"role": role, "name": name, "key": name, "joined": time.Now()}
		if role == "member" {
			identity["member"] = name + "-0"
		}
		c.commit(must(record.Put(identityKey(role, name), identity, store.Cond{})))
		pass(time.Minute)
		if found := c.problems(); len(found) > 0 {
			c.Errorf("a minute after the join of %s, the problems are %v", name, found)
		}
	}
}

func memberScenarios() []scenario {
	repaired := c2Answers(newMember().answer)
	return []scenario{
		{name: "a member stops", want: "member c3: MemberLost", cause: membersDown("c3")},
		{
			name:    "a member's key joins and hides",
			want:    "member stranger: MachineUnlisted",
			prepare: joining("member", "c2"),
			cause:   joining("member", "stranger"),
		},
		{
			name:  "a member's disk is full",
			want:  "member c2: MemberDiskFull",
			cause: c2Answers(&internalv1.VersionResponse{Version: "v1", DiskUnwritable: "its disk is full"}),
			after: repaired,
		},
		{
			name:  "a member's disk is slow",
			want:  "member c2: MemberDiskSlow",
			cause: c2Answers(&internalv1.VersionResponse{Version: "v1", DiskSlow: "a write took 3s"}),
			after: repaired,
		},
		{
			name:  "a member's file has a mistake",
			want:  "member c2: MemberConfigInvalid",
			cause: c2Answers(&internalv1.VersionResponse{Version: "v1", AuthenticationInvalid: true}),
			after: repaired,
		},
		{
			name:  "the OpenID provider is down",
			want:  "member c2: IssuerUnreachable",
			says:  "https://id.example.com",
			cause: c2Answers(&internalv1.VersionResponse{Version: "v1", IssuerFailure: "https://id.example.com: refused"}),
			after: repaired,
		},
		{
			name:  "only one member is upgraded",
			want:  "cluster: UpgradeUnfinished",
			cause: c2Answers(&internalv1.VersionResponse{Version: "v2"}),
			after: onMachines(func(m *machines) {
				m.members["c1"].answer = m.members["c2"].answer
				m.members["c3"].answer = m.members["c2"].answer
			}),
		},
		{
			name:  "a member leaves",
			want:  "cluster: TwoMembers",
			cause: onMachines(func(m *machines) { delete(m.members, "c3") }),
			after: onMachines(func(m *machines) { m.members["c4"] = newMember() }),
		},
		{
			name:  "two members stop",
			want:  "cluster: NoMajority",
			cause: membersDown("c2", "c3"),
			after: onMachines(func(m *machines) { m.members["c3"].down = false }), // the command starts c2
		},
		{
			name:  "elections fail",
			want:  "cluster: NoLeader",
			cause: onMachines(func(m *machines) { m.leaderless = true }),
			after: onMachines(func(m *machines) { m.leaderless = false }),
		},
		{
			name:      "all members stop",
			want:      "cluster: Unreachable",
			cause:     membersDown("c1", "c2", "c3"),
			backdated: true,
			after:     membersDown(),
		},
	}
}

// n1Reports returns a step after which node n1 has a condition. The zero value stands for no trouble.
func n1Reports(kind corev1.NodeConditionType, status corev1.ConditionStatus, reason string) func(*testCluster) {
	return onMachines(func(m *machines) {
		m.nodes["n1"].trouble = corev1.NodeCondition{Type: kind, Status: status, Reason: reason}
	})
}

const onN1 = "nodeSelector: {kubernetes.io/hostname: n1}"

func nodeScenarios() []scenario {
	repaired := n1Reports("", "", "")
	list := []scenario{
		{
			name:    "a node's key joins and hides",
			want:    "node stranger: MachineUnlisted",
			prepare: joining("node", "n1"),
			cause:   joining("node", "stranger"),
		},
		{
			name:    "noded stops",
			want:    "node n1: NodeLost",
			prepare: applying(deployment("app", "image: good", onN1), service("app", "")),
			cause:   onMachines(func(m *machines) { m.nodes["n1"].down = time.Now() }),
		},
		{
			name:  "a node is not ready",
			want:  "node n1: NodeNotReady",
			cause: n1Reports(corev1.NodeReady, "False", ""),
			after: repaired,
		},
		{
			name: "all nodes leave",
			want: "cluster: NoNodes",
			cause: func(c *testCluster) {
				c.machines.change(func(m *machines) { clear(m.nodes) })
				c.delete("Node", "n1")
				c.delete("Node", "n2")
			},
			after: onMachines(func(m *machines) { m.nodes["n3"] = &node{address: "192.0.2.13"} }),
		},
		{
			name:    "a pod needs a cordoned node",
			want:    "node n1: NodeCordoned",
			prepare: applying(`{kind: Node, metadata: {name: n1}, spec: {unschedulable: true}}`),
			cause:   applying(deployment("app", "image: good", onN1)),
		},
		{
			name:  "the disk of the volumes is not mounted",
			want:  "node n1: VolumeDirMissing",
			cause: n1Reports(assignment.VolumeDirProblem, "True", assignment.VolumeDirMissing),
		},
		{
			name:    "the disk of a host path is not mounted",
			want:    "deployment default/app: DiskNotMounted",
			prepare: onMachines(func(m *machines) { m.nodes["n1"].unmounted = "/mnt/usb" }),
			cause:   applying(deployment("app", "image: good", onN1)),
		},
		{
			name:  "the disk of the volumes is full",
			want:  "node n1: VolumeDirFull",
			cause: n1Reports(assignment.VolumeDirProblem, "True", assignment.VolumeDirFull),
			after: repaired,
		},
		{
			name: "a clock is wrong",
			want: "node n1: ClockSkew",
			cause: onMachines(func(m *machines) {
				m.nodes["n1"].vitals = assignment.Vitals{Skew: time.Hour, SkewSince: time.Now()}
			}),
		},
	}
	for _, condition := range []string{"DiskPressure", "MemoryPressure", "PIDPressure", "DiskUnwritable", "NodeFault"} {
		list = append(list, scenario{
			name:  "a node has " + condition,
			want:  "node n1: " + condition,
			cause: n1Reports(corev1.NodeConditionType(condition), "True", ""),
			after: repaired,
		})
	}
	return list
}
