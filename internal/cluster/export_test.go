package cluster

import (
	"context"
)

// LabelNodeOnce is one pass of LabelNode.
func (s *Server) LabelNodeOnce(ctx context.Context, name string) error {
	return s.marker.labelNode(ctx, name)
}
