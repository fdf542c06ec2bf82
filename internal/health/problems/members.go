package problems

import (
	"fmt"
	"strings"
	"time"
)

const restartControld = "ssh %s sudo systemctl restart controld"

// noLeader says why the members have no leader.
func noLeader(members []Member) *Finding {
	const effect = "Pods keep running, but nothing can be changed"
	f := &Finding{
		Key:      clusterKey,
		Critical: true,
		brief:    "the control plane has no leader. " + effect,
	}
	var up, down []string
	for _, m := range members {
		switch {
		case !m.Voter:
		case m.Answers:
			up = append(up, m.Name)
		default:
			down = append(down, m.Name)
			f.Since = later(f.Since, m.Since)
		}
	}
	if len(down) > 0 && len(down) >= len(up) {
		f.Reason = "NoMajority"
		f.Cause = fmt.Sprintf("only %d of %d members answer (missing: %s). %s",
			len(up), len(up)+len(down), strings.Join(down, ", "), effect)
		f.Advice = "If they are lost for good, stop controld on a survivor and run `wherry cluster recover` there. " +
			"Otherwise switch them on, or start their daemons"
		f.Remedy = shell(restartControld, down[0])
		return f
	}
	host := "MEMBER"
	if len(up) > 0 {
		host = up[0]
	}
	f.Reason = "NoLeader"
	f.Cause = "most members answer, but they have elected no leader. " + effect
	f.Advice = "Look for a slow disk or a blocked port 7443"
	f.Remedy = shell("ssh %s journalctl -u controld -e", host)
	return f
}

// checkMembers reports the worst trouble of each member.
func checkMembers(s *search) {
	for _, m := range s.Members {
		f := &Finding{Key: memberKey(m.Name), Since: m.Since}
		switch {
		case !m.Answers:
			f.Reason = "MemberLost"
			f.Cause = "it does not answer at " + m.Address + "; the cluster stops if half of its members are lost"
			f.Advice = "If it is lost for good, run `wherry cluster members remove " + m.Name + "`. " +
				"Otherwise switch it on, or start its daemon"
			f.Remedy = shell(restartControld, m.Name)
			f.blame(s.failure(nodeKey(m.Name)))
		case m.Unwritable != "":
			f.Aspect = aspectDisk
			f.Reason = "MemberDiskFull"
			f.Cause = m.Unwritable
			f.Advice = "Find out what fills the disk"
			f.Remedy = shell(listLargeDirectories, m.Name)
			f.Critical = true
			f.blame(s.find(nodeKey(m.Name), aspectDisk))
		case m.AuthenticationInvalid:
			f.Aspect = aspectConfig
			f.Reason = "MemberConfigInvalid"
			f.Cause = "its authentication-config is invalid, so it would not start again"
			f.Advice = "Correct the file; the log names the mistake"
			f.Remedy = shell("ssh %s sudo journalctl -u controld -g authentication-config", m.Name)
		case m.Slow != "":
			f.Aspect = aspectDisk
			f.Reason = "MemberDiskSlow"
			f.Cause = m.Slow
			f.Advice = "Stop what keeps the disk busy, use an SSD, or look for disk errors"
			f.Remedy = shell("ssh %s sudo dmesg --level=err,warn", m.Name)
		default:
			continue
		}
		s.add(f)
	}
}

// checkMemberCount reports a control plane of two members, which is less available than a single member.
func checkMemberCount(s *search) {
	var voters, answering int
	var since time.Time
	for _, m := range s.Members {
		since = later(since, m.Since)
		if m.Voter {
			voters++
		}
		if m.Answers {
			answering++
		}
	}
	if voters != 2 || answering != 2 {
		return
	}
	s.add(&Finding{
		Key:     clusterKey,
		Aspect:  aspectMembers,
		Reason:  "TwoMembers",
		Since:   since,
		Cause:   "it has two members, and stops if either fails",
		Advice:  "Join a third member",
		Remedy:  "wherry cluster token create --role control --print-join-command",
		Routine: true,
	})
}
