package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// FirewallFault is the summary of the fault for a firewall that noded cannot open.
const FirewallFault = "a firewall blocks pods"

// PassRule returns the nftables rule that lets the pods' packets through a chain of the machine's own firewall.
func PassRule() string { return fmt.Sprintf("mark and %#x != 0 accept", PassMark) }

// CheckFirewalls returns an error, with the remedy, if the machine has a firewall for IPv4 that noded would not open.
func CheckFirewalls(ctx context.Context) error {
	rules, err := nft.Open("")
	if err != nil {
		return err
	}
	defer rules.Close()
	filters, err := rules.Filters(ctx)
	if err != nil {
		return err
	}
	filters = slices.DeleteFunc(filters, func(f nft.Filter) bool { return f.Family == nft.IPv6 })
	_, legacy := checkLegacy(ctx, "", nft.IPv4)
	return errors.Join(checkChains(ctx, rules, filters), legacy)
}

// checkChains names the chains that drop the pods' packets. noded does not open a table that it does not know: the table may
// be the kill switch of a VPN.
func checkChains(ctx context.Context, rules ruleset, filters []nft.Filter) error {
	var errs []error
	var commands []string
	for _, f := range filters {
		if f.Table == firewalldTable && f.Chain == "filter_FORWARD_dnat" {
			errs = append(errs, errors.New("firewalld rejects all connections to Services: "+
				"run `sed -i /^StrictForwardPorts/s/=.*/=no/ /etc/firewalld/firewalld.conf && firewall-cmd --reload`"))
		}
		// During a reload, firewalld has a second table.
		if !f.Base || slices.Contains(firewalls, f.ForeignChain) || strings.HasPrefix(f.Table, firewalldTable) {
			continue
		}
		drops, err := rules.Drops(ctx, f, PassMark)
		errs = append(errs, err)
		if drops {
			commands = append(commands, fmt.Sprintf("nft insert rule %v %s", f, PassRule()))
		}
	}
	if len(commands) > 0 {
		errs = append(errs, fmt.Errorf("nftables drops packets by default: run `%s`; in your file, such as /etc/nftables.conf, "+
			"begin each such chain with the line `%s`", strings.Join(commands, " && "), PassRule()))
	}
	return errors.Join(errs...)
}

// checkLegacy reports whether iptables-legacy filters a family, and returns an error if it drops the pods' packets.
func checkLegacy(ctx context.Context, ns string, family nft.Family) (found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	program := family.String() + "tables-legacy"
	var listing []byte
	err = netns.Do(ns, func() error {
		tables, err := os.ReadFile(fmt.Sprintf("/proc/thread-self/net/%v_tables_names", family))
		found = slices.Contains(strings.Fields(string(tables)), "filter")
		if found { // otherwise the program would create the table
			listing, err = exec.CommandContext(ctx, program, "-w", "-S").Output()
		}
		return err
	})
	if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, exec.ErrNotFound) {
		return found, fmt.Errorf("list the rules of %s: %w", program, err)
	}
	var commands []string
	for _, match := range legacyDrop.FindAllSubmatch(listing, -1) {
		rule := fmt.Sprintf("%s -m mark --mark %#x/%#[2]x -j ACCEPT", match[1], PassMark)
		command := program + " -I " + rule
		if !strings.Contains(string(listing), rule) && !slices.Contains(commands, command) {
			commands = append(commands, command)
		}
	}
	if len(commands) == 0 {
		return found, nil
	}
	return found, fmt.Errorf("%s drops packets by default: run `%s`, also at each boot", program, strings.Join(commands, " && "))
}

// legacyDrop matches a policy or a rule that stops all packets.
var legacyDrop = regexp.MustCompile(`(?m)^-[PA] (INPUT|FORWARD) (?:-j )?(?:DROP|REJECT)\b`)
