package walk

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// fault is something that happens to the cluster during a step. strike causes the fault, and returns the function that ends it,
// or nil if the fault has found no victim.
type fault struct {
	name   string
	strike func(*call) (end func())
}

var faults = []fault{
	{"kill-command", killCommand},
	{"kill-leader", func(u *call) func() { return kill(u, u.round.leader) }},
	{"kill-node", func(u *call) func() { return kill(u, u.chooseHost(u.cluster.nodeNames())) }},
	{"power-off", powerOff},
	{"cut", cut},
	{"fill-disk", fillDisk},
}

// faultNamed returns the fault with a name, or nil.
func faultNamed(name string) *fault {
	if i := slices.IndexFunc(faults, func(f fault) bool { return f.name == name }); i >= 0 {
		return &faults[i]
	}
	return nil
}

// The hosts that a script names by their role, because the names differ from run to run.
const (
	homeNode   = "home" // of the application's first claim
	leaderHost = "leader"
)

// chooseHost returns one of the hosts, preferably the node of the application's first claim.
func (u *call) chooseHost(hosts []string) string {
	switch host := u.choose("host", append(hosts, homeNode, homeNode)...); host {
	case homeNode:
		return u.before.node(u.app.claims()[0])
	case leaderHost:
		return u.round.leader
	default:
		return host
	}
}

// chooseMachine returns a node or a member for a fault of the whole machine.
func (u *call) chooseMachine() string {
	return u.chooseHost(slices.Concat(u.cluster.nodeNames(), u.cluster.members[:1], []string{leaderHost}))
}

// chooseOutage is chooseMachine for a fault that takes the machine off the network.
func (u *call) chooseOutage() string {
	host := u.chooseMachine()
	if host == bystanderNode {
		u.round.steps[bystander].change(func(i *intent) { i.outage = true })
	}
	return host
}

func killCommand(u *call) func() {
	if !u.killCommands() {
		return nil
	}
	u.note(": kill the running command of %s", u.app.name)
	return func() {}
}

func kill(u *call, host string) func() {
	ctx := u.cluster.t.Context()
	u.do("kill "+host, u.cluster.bed.Kill(ctx, host, ""))
	return func() { u.do("start "+host, u.cluster.bed.Start(ctx, host, "")) }
}

func powerOff(u *call) func() {
	ctx := u.cluster.t.Context()
	host := u.chooseOutage()
	u.do("power-off "+host, u.cluster.bed.PowerOff(ctx, host))
	return func() { u.do("power-on "+host, u.cluster.bed.PowerOn(ctx, host)) }
}

func cut(u *call) func() {
	ctx := u.cluster.t.Context()
	host := u.chooseOutage()
	u.do("cut "+host, u.cluster.bed.Cut(ctx, host))
	return func() { u.do("heal "+host, u.cluster.bed.Heal(ctx, host)) }
}

func fillDisk(u *call) func() {
	host := u.chooseMachine()
	// The file system needs some blocks for the large file itself, so cat writes the rest.
	u.runAside(host, "set -- $(df -k /var | tail -n 1); fallocate -l $(($4 - 2048))K /var/filler; ! cat /dev/zero >>/var/filler")
	return func() { u.runAside(host, "rm /var/filler") }
}

// runAside runs a command of a fault, which is none of the user's commands.
func (u *call) runAside(host, line string) {
	r := u.cluster.execute(u.cluster.t.Context(), commandLimit, host, line)
	u.do(fmt.Sprintf("exec %s -- bash -c '%s'", host, line), r.err)
}

// stillness is the time without writes after which a step has made its last write.
const stillness = 2 * time.Second

// inject waits for the moment of a fault, causes the fault and ends it. It reports whether the fault has struck. ended is closed
// when the actions of the application have ended.
func (u *call) inject(f *fault, ended <-chan struct{}) bool {
	ctx := u.cluster.t.Context()
	u.chooseMoment()
	wake.Sleep(ctx, time.Duration(number(u.Choices["ms"]))*time.Millisecond)
	if !u.awaitWrite(number(u.Choices["write"]), ended) {
		return false
	}
	u.note("sleep %.1f", time.Since(u.round.began).Seconds())
	end := f.strike(u)
	if end == nil {
		return false
	}
	seconds := number(u.choose("seconds", "0", "1", "2", "5"))
	u.note("sleep %d", seconds)
	wake.Sleep(ctx, time.Duration(seconds)*time.Second)
	end()
	return true
}

// chooseMoment chooses a write to the application's objects, or a delay in milliseconds, unless the script has either.
func (u *call) chooseMoment() {
	switch {
	case u.Choices["write"] != "" || u.Choices["ms"] != "":
	case u.rand.IntN(3) == 0:
		u.choose("ms", "100", "300", "600", "1000", "2000", "4000")
	default: // most actions have few writes
		u.Set("write", strconv.Itoa(1+u.rand.IntN(1+u.rand.IntN(24))))
	}
}

// awaitWrite waits for write n to the application's objects in this round, and reports whether that write has come.
func (u *call) awaitWrite(n int, ended <-chan struct{}) bool {
	// lastSign is when the actions ended or the last write came, whichever is later. It is zero while the actions run.
	var lastSign time.Time
	for n > 0 {
		writes, changed := u.cluster.watcher.since(u.round.began, func(namespace string) bool { return namespace == u.app.name })
		if len(writes) >= n {
			u.note("# after the write to %s", writes[n-1].object)
			break
		}
		var still <-chan time.Time
		if !lastSign.IsZero() {
			if len(writes) > 0 {
				lastSign = wallclock.Later(lastSign, writes[len(writes)-1].seen)
			}
			still = time.After(time.Until(lastSign.Add(stillness)))
		}
		select {
		case <-changed:
		case <-ended:
			ended = nil
			lastSign = time.Now()
		case <-still:
			return false
		}
	}
	return true
}
