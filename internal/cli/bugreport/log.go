package bugreport

import (
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// harmlessAttribute lists the attributes of log records that are names, addresses, numbers and constants.
var harmlessAttribute = listed(`time, level, msg, version, member, node, pod, container, sandbox, namespace, name, uid, object
	resource, controller, group, part, step, task, check, webhook, plugin, type, endpoint, socket, image, images, volume, role
	address, addresses, listed, tried, https, grpc, range, peers, mac, resolvers, rules, dir, file, signal, place, reason, for
	count, pods, bytes, objects, records, entries, revision, took, within, retry, retryAfter, repeated, repaired, present, was
	snapshot, term, index, id, peer, from, target, server-id, leader-id, leader-address, follower, candidate, leader, servers
	votesNeeded, refused, next, delay, previous-index, expires
	tally, needed, last-index, last-term, last-leader-id, last-leader-addr, server-addr, command, backoff time`)

// textAttribute lists the attributes with errors and other free text.
var textAttribute = listed("err, error, problem, why, obstacle, damage, warning, what, panic")

// machineMessage lists the records whose free text is about machines, disks, the network or the members. The errors of
// other records may quote an object, a program's output, or the answer of a server that has got credentials.
var machineMessage = listed(`waiting, sd_notify failed, raise process priority failed, renew certificate failed
	adopt the cluster's CA failed, adopt the cluster's CA failed; retrying, write cluster.json failed, update member.json failed
	no control plane member at this address, open tunnel failed, forward heartbeats to the leader failed, health check failed
	request admission to the cluster failed; retrying, serving without a majority of the members, member not found
	a member did not report its version, removed member is still in the Raft configuration; retrying
	this member's data is damaged; rebuilding it from the other members, this member was rebuilt and votes again
	update this member's address failed, transfer leadership failed, create snapshot failed, commit as the new leader failed
	removed a damaged snapshot; the log still contains its entries, hold the API's address failed; retrying
	apply pod network failed, apply service rules failed, apply network policies failed, watch rules failed
	apply source ranges of load balancers failed, announce load balancer addresses failed, release service address failed
	announce service addresses failed; retrying, start DNS server failed, DNS server stopped, network check failed
	pods of another node cannot be reached: check its address and pod range, read the node's resolv.conf failed
	size the conntrack table failed, delete conntrack entries of terminated pods failed, read the node's MAC addresses failed
	the node cannot write, save checkpoint failed, append to the checkpoint's journal failed; saving everything
	change the reserve failed, the disk of the volumes needs attention, measure the space for volumes failed
	limit the pods' memory failed, limit the pods' cgroup failed, measure resource usage failed, measure pod failed
	evicting pod, reclaim resource failed, pressure cannot be relieved, remove old images failed, start spare shim failed
	sandbox's shim has exited, sandbox's shim does not respond; treating the sandbox as lost`)

// fatalMessage lists the records with the error that ends a daemon or one of its parts.
var fatalMessage = listed("stopping, group failed, replica has stopped")

var (
	journalPrefix = lazyregexp.New(`^\d{4}-[\d-]+T[\d:.+Z-]+ ([\w.()-]+)\[\d+\]: `)
	attributeKey  = lazyregexp.New(`^([\w.-]{1,40}|"[a-z ]{1,40}")=`)
	// systemdLine matches the messages about a unit's state. Others may quote the unit's variables.
	systemdLine = lazyregexp.New(`^(\w+\.service: )?(Start(ing|ed) |Stopp(ing|ed) |Failed (to start|with result) |` +
		`Main process exited|Scheduled restart|Watchdog timeout|Deactivated |Consumed |Killing process |Dependency failed |` +
		`start operation timed out|State '[\w-]+' timed out|A process of this unit has been killed)`)
	// traceLine matches the harmless beginning of the lines that Go prints about a crash.
	traceLine = lazyregexp.New(`^(goroutine \d+ [\w= ]*\[[\w ,().]+|\s*\S+\.(go|s):\d+|created by [\w./*()\[\]-]+|` +
		`fatal error: [\w :-]+|panic: runtime error: [a-z ]+|SIG[A-Z]+: [a-z ]+|\[signal SIG[A-Z]+|-- Boot [0-9a-f]+ --)\]?`)
	// httpMessage matches the messages of net/http, the only ones that are not constants.
	httpMessage = lazyregexp.New(`^http\w*: `)
	// callLine matches a function in a stack trace. Its arguments may be parts of a key.
	callLine = lazyregexp.New(`^([\w./*()\[\]-]+)\((0x[0-9a-f]+|[{}?_., ])*\)$`)
)

// filterLog returns the parts of a daemon's log that are known to be harmless.
func filterLog(log string) string {
	var out strings.Builder
	for line := range strings.Lines(log) {
		line = strings.TrimSuffix(line, "\n")
		program := ""
		if prefix := journalPrefix().FindStringSubmatch(line); prefix != nil {
			out.WriteString(prefix[0])
			line = line[len(prefix[0]):]
			program = prefix[1]
		}
		out.WriteString(filterLine(program, line))
		out.WriteByte('\n')
	}
	return out.String()
}

func filterLine(program, line string) string {
	switch {
	case program == "systemd":
		return filter(line, systemdLine().MatchString(line))
	case strings.HasPrefix(line, "time="), strings.HasPrefix(line, "msg="):
		return filterRecord(line)
	case strings.HasPrefix(line, "controld: "), strings.HasPrefix(line, "noded: "):
		return withoutQuotations(line)
	default:
		return filterTrace(line)
	}
}

// filterTrace filters a line that may belong to a stack trace.
func filterTrace(line string) string {
	if harmless := traceLine().FindString(line); harmless != "" {
		return harmless
	}
	if call := callLine().FindStringSubmatch(line); call != nil {
		return call[1] + "(…)"
	}
	if strings.HasPrefix(line, "panic: ") {
		return "panic: " + summarize(line)
	}
	return summarize(line)
}

// filterRecord filters a line of slog's text format.
func filterRecord(line string) string {
	var attributes []string
	message := ""
	for line != "" {
		key, value, rest, ok := cutAttribute(line)
		if !ok {
			attributes = append(attributes, summarize(line))
			break
		}
		if key == "msg" && message == "" {
			message = value
		}
		attributes = append(attributes, quoteIfNeeded(key)+"="+quoteIfNeeded(filterAttribute(message, key, value)))
		line = rest
	}
	return strings.Join(attributes, " ")
}

func filterAttribute(message, key, value string) string {
	switch {
	case key == "msg" && httpMessage().MatchString(value):
		return summarize(value)
	case key == "stack":
		var lines []string
		for line := range strings.SplitSeq(value, "\n") {
			lines = append(lines, filterTrace(line))
		}
		return strings.Join(lines, "\n")
	case textAttribute(key) && fatalMessage(message):
		return withoutQuotations(value)
	case textAttribute(key):
		return filter(value, machineMessage(message) || strings.HasPrefix(message, "raft: "))
	default:
		return filter(value, harmlessAttribute(key))
	}
}

// cutAttribute parses the first attribute of a record.
func cutAttribute(line string) (key, value, rest string, ok bool) {
	match := attributeKey().FindStringSubmatch(line)
	if match == nil {
		return "", "", "", false
	}
	key = strings.Trim(match[1], `"`)
	line = line[len(match[0]):]
	if !strings.HasPrefix(line, `"`) {
		value, rest, _ = strings.Cut(line, " ")
		return key, value, rest, true
	}
	quoted, err := strconv.QuotedPrefix(line)
	if err != nil {
		return "", "", "", false
	}
	value, err = strconv.Unquote(quoted)
	return key, value, strings.TrimPrefix(line[len(quoted):], " "), err == nil
}

func quoteIfNeeded(text string) string {
	if text == "" || strings.ContainsAny(text, " \t\n\"=") {
		return strconv.Quote(text)
	}
	return text
}
