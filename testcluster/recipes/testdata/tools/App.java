    // The test puts the start of this class, the URL and the method transact of drivers.md before this. The argument is the URL of another node.
    static int attempts;

    public static void main(String[] args) throws Exception {
        transact(DriverManager.getConnection(URL, "app", ""), conn -> {
            Statement s = conn.createStatement();
            s.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
            ResultSet row = s.executeQuery("SELECT n FROM tally");
            row.next();
            int n = row.getInt(1);
            if (++attempts == 1) addOne(args[0]);
            return s.executeUpdate("UPDATE tally SET n = " + (n + 10));
        });
        System.out.println("attempts: " + attempts);
    }

    static void addOne(String url) {
        try {
            new ProcessBuilder("psql", "-qc", "UPDATE tally SET n = n + 1", url).inheritIO().start().waitFor();
        } catch (java.io.IOException | InterruptedException e) {
            throw new RuntimeException(e);
        }
    }
}
