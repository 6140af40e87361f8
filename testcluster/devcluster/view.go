package devcluster

import "cmp"

// View is one database of a Cluster.
type View struct {
	c        *Cluster
	database string
}

// In gives that view; "" is the home.
func (c *Cluster) In(database string) View { return View{c, cmp.Or(database, c.st.Database)} }

// URLs are those of NodeInfo. Unlike Info, it asks no node.
func (v View) URLs(id int) (gateway, direct string) {
	n := v.c.st.Nodes[id-1]
	return n.url(v.database), n.pgURL(v.database)
}
