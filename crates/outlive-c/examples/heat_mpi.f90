! The heat equation, with a strip of the plate in each MPI rank's heap. `mpirun -n N heat_mpi NAME`
! continues where the last job died, with the same result. Most commits leave the material out,
! because it does not change.
program heat_mpi
  use, intrinsic :: iso_c_binding
  use, intrinsic :: iso_fortran_env, only: output_unit
  use mpi_f08
  use outlive
  use outlive_mpi
  implicit none
  integer, parameter :: n = 128, steps = 400
  type(outlive_group) :: group
  type(outlive_heap) :: heap
  character(200) :: name
  real(c_double), pointer, contiguous :: u(:, :), material(:, :)
  integer(c_int64_t) :: step, parity
  integer :: rank, ranks, left, right, i

  call MPI_Init()
  call MPI_Comm_rank(MPI_COMM_WORLD, rank)
  call MPI_Comm_size(MPI_COMM_WORLD, ranks)
  left = modulo(rank - 1, ranks)
  right = modulo(rank + 1, ranks)

  call get_command_argument(1, name)
  call group%join_heap(name, outlive_mpi_peers(MPI_COMM_WORLD), heap, size=2_c_size_t**20, &
                       roots=[outlive_array('u', 0d0, [n, n]), outlive_array('material', 0d0, [n - 2, n - 2])])
  call c_f_pointer(heap%root('u', 8_c_size_t*n*n), u, [n, n])
  call c_f_pointer(heap%root('material', 8_c_size_t*(n - 2)**2), material, [n - 2, n - 2])
  if (group%saved_ranks() == 0) then
    u(1, :) = 100*(rank + 1)
    material = reshape([(0.1d0 + mod(i, 11)/100d0, i=1, size(material))], shape(material))
  end if

  do step = group%step() + 1, steps
    call shift(u(:, 2), left, u(:, n), right)
    call shift(u(:, n - 1), right, u(:, 1), left)
    u(2:n-1, 2:n-1) = (1 - 4*material)*u(2:n-1, 2:n-1) &
                      + material*(u(:n-2, 2:n-1) + u(3:, 2:n-1) + u(2:n-1, :n-2) + u(2:n-1, 3:))
    if (mod(step, 5_c_int64_t) /= 0) cycle
    call group%commit(step, heap)
    if (rank == 0) print '(i0)', step
    flush (output_unit)
  end do

  parity = iparity(transfer(u, [0_c_int64_t]))
  call MPI_Allreduce(MPI_IN_PLACE, parity, 1, MPI_INTEGER8, MPI_BXOR, MPI_COMM_WORLD)
  if (rank == 0) print '(a, z16.16)', 'parity ', parity
  call heap%close()
  call group%close()
  call MPI_Finalize()

contains

  subroutine shift(edge, to, copy, from)
    real(c_double), intent(in) :: edge(n)
    real(c_double), intent(out) :: copy(n)
    integer, intent(in) :: to, from
    call MPI_Sendrecv(edge, n, MPI_DOUBLE_PRECISION, to, 0, copy, n, MPI_DOUBLE_PRECISION, from, 0, &
                      MPI_COMM_WORLD, MPI_STATUS_IGNORE)
  end subroutine
end program
