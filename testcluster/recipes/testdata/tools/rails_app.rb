# The test puts the method transact of drivers.md before this, and writes database.yml. The argument is the URL of another node.
require "active_record"
require "yaml"

ActiveRecord::Base.establish_connection(YAML.load_file("database.yml")["production"])

class CreateAuthors < ActiveRecord::Migration[6.1]
  def change
    create_table(:authors) { |t| t.string :name, index: { unique: true } }
  end
end

# Migrator takes an advisory lock, and records the version, as db:migrate does.
ActiveRecord::Migrator.new(:up, [CreateAuthors.new("CreateAuthors", 1)], ActiveRecord::SchemaMigration).migrate

class Author < ActiveRecord::Base; end

transact { Author.create!(name: "a") }
attempts = 0
transact do
  attempts += 1
  Author.connection.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
  author = Author.first
  system("psql", "-qc", "UPDATE authors SET name = name || 'b'", ARGV[0], exception: true) if attempts == 1
  author.update!(name: author.name + "c")
end
puts "attempts: #{attempts}"
