package nft

// Validate returns an error if the rule cannot be compiled for a family.
func (r Rule) Validate(family Family) error {
	_, err := compile(family, r)
	return err
}

// References returns the names of the sets and chains that must exist for the rule.
func (r Rule) References() (sets, chains []string) {
	for _, s := range r {
		switch s := s.(type) {
		case act:
			if s.verdict.Chain != "" {
				chains = append(chains, s.verdict.Chain)
			}
		case member:
			sets = append(sets, s.set)
		case sender:
			sets = append(sets, s.set)
		case verdictMap:
			sets = append(sets, s.set)
		case translateTo:
			sets = append(sets, s.set)
		case forget:
			sets = append(sets, s.set)
		case copyToMap:
			sets = append(sets, s.set)
		case remember:
			sets = append(sets, s.set, s.choices)
		}
	}
	return sets, chains
}
