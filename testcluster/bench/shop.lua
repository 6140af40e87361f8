-- The transactions of a small shop, for sysbench on PostgreSQL and on MariaDB.
sysbench.cmdline.options = {kind = {"plain, serial, child, reserve or order", "order"}}

local rows = 20000 -- of customers, and of products
local db

function prepare()
  local driver = sysbench.sql.driver()
  local id = driver:name() == "pgsql" and "id bigserial PRIMARY KEY" or "id bigint AUTO_INCREMENT PRIMARY KEY"
  db = driver:connect()
  for _, definition in ipairs({
    "customers (%s, name text)",
    "products (%s, stock int)",
    "notes (id bigint PRIMARY KEY, n int)",
    "events (%s, n int)",
    "orders (%s, customer bigint NOT NULL, FOREIGN KEY (customer) REFERENCES customers (id))",
    "items (%s, parent bigint NOT NULL, product bigint NOT NULL, n int CHECK (n > 0), " ..
      "FOREIGN KEY (parent) REFERENCES orders (id), FOREIGN KEY (product) REFERENCES products (id))",
  }) do
    db:query("CREATE TABLE " .. definition:format(id))
  end
  for name, value in pairs({customers = "'c'", products = "1000000"}) do
    db:bulk_insert_init("INSERT INTO " .. name .. " VALUES")
    for i = 1, rows do db:bulk_insert_next(("(%d, %s)"):format(i, value)) end
    db:bulk_insert_done()
  end
end

local function any() return sysbench.rand.uniform(1, rows) end
local function order() return db:query_row(("INSERT INTO orders (customer) VALUES (%d) RETURNING id"):format(any())) end
local function sell(product) db:query("UPDATE products SET stock = stock - 1 WHERE id = " .. product) end

local kinds = {child = order}

function kinds.plain()
  db:query(("INSERT INTO notes VALUES (%d%09d, 1)"):format(sysbench.rand.uniform(1, 1e9), sysbench.rand.uniform(0, 999999999)))
end

function kinds.serial() db:query("INSERT INTO events (n) VALUES (1)") end

function kinds.reserve()
  local product = any()
  db:query("BEGIN")
  db:query("SELECT stock FROM products WHERE id = " .. product .. " FOR UPDATE")
  sell(product)
  db:query("COMMIT")
end

function kinds.order()
  local product = any()
  db:query("BEGIN")
  local parent = order()
  for _, item in ipairs({product, any()}) do
    db:query(("INSERT INTO items (parent, product, n) VALUES (%s, %d, 1)"):format(parent, item))
  end
  sell(product)
  db:query("COMMIT")
end

function thread_init() db = sysbench.sql.driver():connect() end
function event() kinds[sysbench.opt.kind]() end
